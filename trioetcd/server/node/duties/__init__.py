"""Background work of a member: compaction, alarms, promotions and the cluster version."""
