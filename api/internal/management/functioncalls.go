package management

import (
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
)

func (c *call) listCalls() (*wire.Response, error) {
	calls, cursor, err := c.Functions.Calls(c.Req, &c.app.Application)
	if err != nil {
		return nil, err
	}
	resp := wire.Management("get function calls").Field("data", calls)
	if cursor != "" {
		resp.Field("cursor", cursor)
	}
	return resp, nil
}

func (c *call) retryCall() (*wire.Response, error) {
	return c.changeCall("retry function call", command.RetryCall)
}

func (c *call) deleteCall() (*wire.Response, error) {
	return c.changeCall("delete function call", command.DeleteCall)
}

func (c *call) changeCall(action string, change command.CallChange) (*wire.Response, error) {
	id := c.segment("call")
	if err := c.Functions.ChangeCall(c.Req.Context(), &c.app.Application, id, change, c.proposeInApplication); err != nil {
		return nil, err
	}
	return wire.Management(action).Field("data", map[string]string{"id": id}), nil
}
