package verify

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// deployment checks that a deployment's header agrees with its manifest, schedules and code.
func (c *checker) deployment(k []byte, d *entity.Bundle) error {
	m, _, err := tables.Manifest.In(c.app).Get(c.view)
	if err != nil {
		return err
	}
	bound := 0
	for i := range m.Functions {
		f := &m.Functions[i]
		scheduled, err := tables.Schedules.In(c.app).Has(c.view, f.Name)
		if err != nil {
			return err
		}
		isBound := f.Collection != "" && f.Kind != entity.FunctionMigration
		if isBound {
			bound++
		}
		if scheduled != (f.Cron != "") || (isBound && d.Bound(f.Collection, f.Kind) != f.Name) {
			c.problem(k, "schedule or binding of function %s does not match the manifest", f.Name)
		}
	}
	_, hasCode, err := tables.Code.In(c.app).Get(c.view)
	return c.require(hasCode == d.Live && bound == len(d.Bindings), err, k, "deployment does not match its code or manifest")
}

// deployed checks that a part of a bundle belongs to a live deployment.
func (c *checker) deployed(k []byte, _ tables.Entry) error {
	d, _, err := tables.Bundle.In(c.app).Get(c.view)
	return c.require(d.Live, err, k, "function bundle has no live deployment")
}

// call counts a call, and checks that the queue and the call's schedule refer to it.
func (c *checker) call(k []byte, id entity.ID, call *entity.Call) error {
	if c.calls == nil {
		c.calls = make(map[entity.AppID]entity.CallQueue)
	}
	counted := c.calls[c.app]
	if call.State == entity.CallFailed {
		counted.Failed++
	} else {
		counted.Calls++
		counted.Bytes += call.Size()
	}
	c.calls[c.app] = counted
	_, listed, err := tables.CallQueue.In(c.app).Get(c.view)
	if listed {
		listed, err = tables.CallOrder.In(c.app).Of(call.State).Has(c.view, call.Position())
	}
	if listed && call.Cron != "" && call.State != entity.CallFailed {
		var s entity.Schedule
		s, _, err = tables.Schedules.In(c.app).Get(c.view, call.Function)
		listed = s.Call == id
	}
	return c.require(listed, err, k, "call %s is missing from the call queue or its schedule", id)
}

func (c *checker) callOrder(k []byte, state entity.CallState, at entity.CallPosition, _ *struct{}) error {
	call, found, err := tables.Calls.In(c.app).Get(c.view, at.ID)
	return c.require(found && call.State == state && call.Position() == at, err, k, "queue entry does not match call %s", at.ID)
}

// callQueue checks the totals of the call queue, which sort after the application's calls.
func (c *checker) callQueue(k []byte, q *entity.CallQueue) error {
	counted := c.calls[c.app]
	valid := q.Calls == counted.Calls && q.Bytes == counted.Bytes && q.Failed == counted.Failed && q.Failed <= entity.MaxFailedCalls
	return c.require(valid, nil, k, "call queue has stored totals %+v, but its calls add up to %+v", *q, counted)
}

func (c *checker) schedule(k []byte, function string, s *entity.Schedule) error {
	m, _, err := tables.Manifest.In(c.app).Get(c.view)
	if err != nil {
		return err
	}
	f := m.Function(function)
	call, found, err := tables.Calls.In(c.app).Get(c.view, s.Call)
	valid := f != nil && found && call.State != entity.CallFailed && call.Function == f.Name && call.Cron == f.Cron
	return c.require(valid, err, k, "schedule of function %s does not match the manifest or its call", function)
}

func (c *checker) secret(k []byte, name string, sealed *[]byte) error {
	valid := len(name) <= entity.MaxSecretName && len(*sealed) > 0 && len(*sealed) <= entity.MaxSealedSecret
	return c.require(valid, nil, k, "malformed function secret")
}
