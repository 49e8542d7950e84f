// Workloads in which keys, values and deadlines differ from one request to the next.
//
// Sources: Cooper et al., "Benchmarking Cloud Serving Systems with YCSB" (2010), table 2;
// Kubernetes' apiserver/pkg/storage/etcd3 (store.go, watcher.go, lease_manager.go).
package main

import (
	"context"
	"fmt"
	"hash/fnv"
	"log"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
)

type workload struct {
	callers, clients int
	prepare          func([]*caller) operation
}

var workloads = map[string]workload{
	"ycsb-a":       {10, 2, mix(50, get, put)},
	"ycsb-b":       {10, 2, mix(95, get, put)},
	"ycsb-e":       {10, 2, mix(95, scan, insert)},
	"ycsb-f":       {10, 2, mix(50, get, modify)},
	"kubernetes":   {30, apiServers, kubernetes},
	"discovery":    {20, 10, discovery},
	"locks":        {100, 10, locks},
	"gets":         {100, 10, mix(100, get, put)},
	"puts":         {100, 10, mix(0, get, put)},
	"transactions": {100, 10, mix(0, get, replace)},

	"past-watches":   {10, 10, pastWatches},
	"prefix-watches": {10, 10, prefixWatches},
	"connections":    {10, 1, only(getOnNewConnection)},
	"keep-alives":    {100, 10, keepAlives},
	"herd":           {1000, 10, herd},
}

func only(operate operation) func([]*caller) operation {
	return func([]*caller) operation { return operate }
}

// value returns random bytes, between half and one and a half times the mean size.
func (c *caller) value(mean int) string {
	value := make([]byte, mean/2+c.Intn(mean))
	c.Read(value)
	return string(value)
}

// fill writes the records of YCSB, and Kubernetes' objects in proportion.
func fill(callers []*caller) {
	concurrently(callers, func(c *caller) {
		write := func(count int, key func(int) string, size int) {
			var puts []clientv3.Op
			for number := c.number; number < count; number += len(callers) {
				puts = append(puts, clientv3.OpPut(key(number), c.value(size)))
				if len(puts) == 100 || number+len(callers) >= count {
					must(c.Txn(context.Background()).Then(puts...).Commit())
					puts = nil
				}
			}
		}
		write(*keys, recordKey, recordBytes)
		write(*keys/keysPerNode, nodeLeaseKey, nodeLeaseBytes)
		write(*keys/keysPerPod, podKey, podBytes)
	})
}

// -- YCSB

const recordBytes, longestScan = 600, 100

var inserted int64

// recordKey scatters the records, so that the popular ones are not neighbours.
func recordKey(number int) string {
	hash := fnv.New64a()
	fmt.Fprint(hash, number)
	return fmt.Sprintf("usertable/user%03d-%x", hash.Sum64()%500, hash.Sum64())
}

func (c *caller) record() string { return recordKey(int(c.zipf.Uint64())) }

func mix(percent int, first, second operation) func([]*caller) operation {
	return func([]*caller) operation {
		return func(ctx context.Context, c *caller) string {
			if c.Intn(100) < percent {
				return first(ctx, c)
			}
			return second(ctx, c)
		}
	}
}

func (c *caller) revisionOf(ctx context.Context, key string) int64 {
	response := must(c.Get(ctx, key))
	if len(response.Kvs) != 1 {
		log.Fatalf("%s is missing", key)
	}
	return response.Kvs[0].ModRevision
}

func get(ctx context.Context, c *caller) string {
	c.revisionOf(ctx, c.record())
	return "get"
}

func put(ctx context.Context, c *caller) string {
	must(c.Put(ctx, c.record(), c.value(recordBytes)))
	return "put"
}

func insert(ctx context.Context, c *caller) string {
	number := *seed<<32 + atomic.AddInt64(&inserted, 1)
	must(c.Put(ctx, recordKey(int(number)), c.value(recordBytes)))
	return "put"
}

// scan stays among some hundred neighbours, because etcd visits all keys of a range to count them.
func scan(ctx context.Context, c *caller) string {
	key, limit := c.record(), clientv3.WithLimit(1+c.Int63n(longestScan))
	end := clientv3.GetPrefixRangeEnd(key[:len("usertable/user000")])
	must(c.Get(ctx, key, clientv3.WithRange(end), limit))
	return "scan"
}

// modify reads a record, and writes it unless another caller has changed it meanwhile.
func modify(ctx context.Context, c *caller) string {
	key := c.record()
	c.swap(ctx, key, c.revisionOf(ctx, key), clientv3.OpPut(key, c.value(recordBytes)))
	return "modify"
}

// replace writes a record on the condition that it exists.
func replace(ctx context.Context, c *caller) string {
	key := c.record()
	exists := clientv3.Compare(clientv3.Version(key), ">", 0)
	write := clientv3.OpPut(key, c.value(recordBytes))
	must(c.Txn(ctx).If(exists).Then(write).Else(clientv3.OpGet(key)).Commit())
	return "txn"
}

// swap writes a key if it still has this revision, and else reads it.
func (c *caller) swap(
	ctx context.Context, key string, revision int64, write clientv3.Op,
) *clientv3.TxnResponse {
	unchanged := clientv3.Compare(clientv3.ModRevision(key), "=", revision)
	return must(c.Txn(ctx).If(unchanged).Then(write).Else(clientv3.OpGet(key)).Commit())
}

// -- Kubernetes

const (
	apiServers, namespaces, pageKeys     = 3, 20, 50
	keysPerNode, keysPerPod              = 200, 100 // of the store
	nodeLeaseBytes, podBytes, eventBytes = 500, 5000, 700
)

func nodeLeaseKey(number int) string {
	return fmt.Sprintf("/registry/leases/kube-node-lease/node-%d", number)
}

func namespace(number int) string {
	return fmt.Sprintf("/registry/pods/namespace-%d/", number%namespaces)
}

func podKey(number int) string { return fmt.Sprintf("%spod-%d", namespace(number), number) }

// An object as an API server has cached it.
type object struct {
	key      string
	revision int64
}

// objects returns the objects, each of which only one caller writes. Each caller gets at least one.
func objects(callers []*caller, prefix string, key func(int) string, size int) [][]object {
	owned := make([][]object, len(callers))
	options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithKeysOnly()}
	for at, kv := range must(callers[0].Get(context.Background(), prefix, options...)).Kvs {
		owner := at % len(callers)
		owned[owner] = append(owned[owner], object{string(kv.Key), kv.ModRevision})
	}
	concurrently(callers, func(c *caller) {
		if owned[c.number] == nil {
			name := key(c.Int())
			revision := must(c.Put(context.Background(), name, c.value(size))).Header.Revision
			owned[c.number] = []object{{name, revision}}
		}
	})
	return owned
}

// change writes an object with a compare-and-swap, which every API server sees in its watch.
func (c *caller) change(ctx context.Context, cached *object, write clientv3.Op) {
	response := c.swap(ctx, cached.key, cached.revision, write)
	if !response.Succeeded {
		log.Fatalf("%s does not have revision %d", cached.key, cached.revision)
	}
	cached.revision = response.Header.Revision
	expectEvents(apiServers)
}

func kubernetes(callers []*caller) operation {
	nodes := objects(callers, "/registry/leases/", nodeLeaseKey, nodeLeaseBytes)
	pods := objects(callers, "/registry/pods/", podKey, podBytes)
	created := make([][]object, len(callers))
	eventLease := clientv3.WithLease(must(callers[0].Grant(context.Background(), 3600)).ID)
	for server := 0; server < apiServers; server++ {
		c := callers[server%len(callers)]
		for _, resource := range []string{"leases", "pods", "events"} {
			c.watch("/registry/"+resource+"/", clientv3.WithPrevKV())
		}
	}
	return func(ctx context.Context, c *caller) string {
		update := func(owned []object, size int) string {
			cached := &owned[c.Intn(len(owned))]
			c.change(ctx, cached, clientv3.OpPut(cached.key, c.value(size)))
			return "update"
		}
		own := &created[c.number]
		switch choice := c.Intn(100); {
		case choice < 35:
			return update(nodes[c.number], nodeLeaseBytes)
		case choice < 55:
			return update(pods[c.number], podBytes)
		case choice < 65:
			key := fmt.Sprintf("/registry/events/default/event-%x", c.Int63())
			c.change(ctx, &object{key: key}, clientv3.OpPut(key, c.value(eventBytes), eventLease))
			return "create"
		case choice < 75 && len(*own) == 0:
			*own = []object{{key: podKey(c.Int())}}
			c.change(ctx, &(*own)[0], clientv3.OpPut((*own)[0].key, c.value(podBytes)))
			return "create"
		case choice < 75:
			c.change(ctx, &(*own)[0], clientv3.OpDelete((*own)[0].key))
			*own = nil
			return "delete"
		case choice < 99:
			c.revisionOf(ctx, podKey(c.Intn(*keys/keysPerPod)))
			return "get"
		default:
			c.list(ctx, namespace(c.Int()))
			return "list"
		}
	}
}

// list reads a prefix in pages, all at the revision of the first one.
func (c *caller) list(ctx context.Context, prefix string) {
	end, limit := clientv3.WithRange(clientv3.GetPrefixRangeEnd(prefix)), clientv3.WithLimit(pageKeys)
	page := must(c.Get(ctx, prefix, end, limit))
	for revision := clientv3.WithRev(page.Header.Revision); page.More; {
		page = must(c.Get(ctx, string(page.Kvs[len(page.Kvs)-1].Key)+"\x00", end, limit, revision))
	}
}

// -- Service discovery

const services, watchesPerService, allInstances, addressBytes = 100, 5, 500, 200

func service(number int) string { return fmt.Sprintf("/services/%d/%d/", *seed, number%services) }

func discovery(callers []*caller) operation {
	for number := 0; number < services*watchesPerService; number++ {
		callers[number%len(callers)].watch(service(number / watchesPerService))
	}
	register := func(ctx context.Context, c *caller) clientv3.LeaseID {
		lease := must(c.Grant(ctx, 600+c.Int63n(600))).ID
		key := fmt.Sprintf("%s%x", service(c.Int()), lease)
		must(c.Put(ctx, key, c.value(addressBytes), clientv3.WithLease(lease)))
		expectEvents(watchesPerService)
		return lease
	}
	instancesPerCaller := (allInstances + len(callers) - 1) / len(callers)
	instances := make([][]clientv3.LeaseID, len(callers))
	concurrently(callers, func(c *caller) {
		instances[c.number] = make([]clientv3.LeaseID, instancesPerCaller)
		for at := range instances[c.number] {
			instances[c.number][at] = register(context.Background(), c)
		}
	})
	awaitEvents()
	return func(ctx context.Context, c *caller) string {
		lease := &instances[c.number][c.Intn(instancesPerCaller)]
		switch choice := c.Intn(100); {
		case choice < 20:
			must(c.Revoke(ctx, *lease))
			expectEvents(watchesPerService)
			*lease = register(ctx, c)
			return "replace"
		case choice < 60:
			must(c.KeepAliveOnce(ctx, *lease))
			return "renew"
		default:
			must(c.Get(ctx, service(c.Int()), clientv3.WithPrefix()))
			return "get"
		}
	}
}

// -- Locks

const lockNames, sessionTTL = 200, time.Minute

func locks(callers []*caller) operation {
	sessions := make([]*concurrency.Session, len(callers))
	concurrently(callers, func(c *caller) {
		ttl := concurrency.WithTTL(int(sessionTTL.Seconds()))
		sessions[c.number] = must(concurrency.NewSession(c.Client, ttl))
	})
	var holders [lockNames]int32
	return func(ctx context.Context, c *caller) string {
		name := c.Intn(lockNames)
		mutex := concurrency.NewMutex(sessions[c.number], fmt.Sprintf("/locks/%d", name))
		check(mutex.Lock(ctx))
		if atomic.AddInt32(&holders[name], 1) != 1 {
			log.Fatalf("lock %d has two holders", name)
		}
		time.Sleep(time.Millisecond) // the work under the lock
		atomic.AddInt32(&holders[name], -1)
		check(mutex.Unlock(ctx))
		return "lock"
	}
}

// -- The steps of a client after a failover, each on its own

const revisionsBehind = 10

// createWatch opens a watch that stays open, and receives no event.
func (c *caller) createWatch(options ...clientv3.OpOption) string {
	key := fmt.Sprintf("/quiet/%x/", c.Int63())
	response := <-c.Watch(context.Background(), key, append(options, clientv3.WithCreatedNotify())...)
	if !response.Created || response.Canceled {
		log.Fatalf("the watch of %s was not created: %v", key, response.Err())
	}
	return "watch"
}

// creatingWatches opens the streams first, because the library logs in again for each stream.
func creatingWatches(callers []*caller, options ...clientv3.OpOption) operation {
	concurrently(callers, func(c *caller) { c.createWatch() })
	return func(_ context.Context, c *caller) string { return c.createWatch(options...) }
}

func pastWatches(callers []*caller) operation {
	revision := must(callers[0].Get(context.Background(), "absent")).Header.Revision
	return creatingWatches(callers, clientv3.WithRev(revision-revisionsBehind))
}

func prefixWatches(callers []*caller) operation {
	return creatingWatches(
		callers, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithProgressNotify())
}

// newcomer returns a caller with a new client, which has one connection to any member.
func (c *caller) newcomer() *caller {
	config := clientConfig()
	config.Endpoints = []string{config.Endpoints[c.Intn(len(config.Endpoints))]}
	return &caller{Client: must(clientv3.New(config)), Rand: c.Rand}
}

func getOnNewConnection(ctx context.Context, c *caller) string {
	newcomer := c.newcomer()
	newcomer.revisionOf(ctx, c.record())
	check(newcomer.Close())
	return "get"
}

// keepAlives uses the streams directly, because the library renews only three times in a TTL.
func keepAlives(callers []*caller) operation {
	streams := make([]pb.Lease_LeaseKeepAliveClient, len(callers))
	leases := make([]int64, len(callers))
	concurrently(callers, func(c *caller) {
		ctx := context.Background()
		leases[c.number] = int64(must(c.Grant(ctx, 3600)).ID)
		streams[c.number] = must(pb.NewLeaseClient(c.ActiveConnection()).LeaseKeepAlive(ctx))
	})
	return func(_ context.Context, c *caller) string {
		check(streams[c.number].Send(&pb.LeaseKeepAliveRequest{ID: leases[c.number]}))
		if must(streams[c.number].Recv()).TTL <= 0 {
			log.Fatalf("lease %x has expired", leases[c.number])
		}
		return "renew"
	}
}

// herd has all these steps: each caller connects once, renews its lease and resumes its watches.
func herd(callers []*caller) operation {
	leases := make([]clientv3.LeaseID, len(callers))
	concurrently(callers, func(c *caller) {
		leases[c.number] = must(c.Grant(context.Background(), 3600)).ID
	})
	revision := must(callers[0].Get(context.Background(), "absent")).Header.Revision
	return func(ctx context.Context, c *caller) string {
		newcomer := c.newcomer()
		if <-must(newcomer.KeepAlive(context.Background(), leases[c.number])) == nil {
			log.Fatalf("lease %x has expired", leases[c.number])
		}
		for at := 0; at < watchesPerClient; at++ {
			newcomer.createWatch(clientv3.WithPrefix(), clientv3.WithRev(revision-revisionsBehind))
		}
		return "reconnect"
	}
}
