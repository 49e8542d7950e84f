"""A worker that runs all-reduce, and reports each step, until the file `finish` exists."""

import os
import time
from datetime import timedelta

import torch
from torch import distributed

distributed.init_process_group("gloo", timeout=timedelta(seconds=60))
agent, finished = os.getppid(), 0
while not finished and os.getppid() == agent:  # a lost machine takes its worker along
    sums = torch.tensor([1, os.path.exists("finish")])
    distributed.all_reduce(sums)
    size, finished = sums.tolist()
    print(f"step pid={os.getpid()} rank={distributed.get_rank()} size={size}.", flush=True)
    time.sleep(0.2)
distributed.destroy_process_group()
