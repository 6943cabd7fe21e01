package command

// SetReplication sets the number of voters of each application partition, which
// tables.Replication stores. It is rejected with IllegalArgument unless Replicas is 3 or 5.
type SetReplication struct{ Replicas uint32 }

func (SetReplication) kind() Kind { return KindSetReplication }

func (o SetReplication) fields(c *codec) Op {
	c.Uvarint32(&o.Replicas)
	return o
}
