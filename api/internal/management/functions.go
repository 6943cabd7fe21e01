package management

import (
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// proposeInApplication proposes a command in the application named in the request path.
func (c *call) proposeInApplication(op command.Op) (command.Outcome, error) {
	return c.ProposeIn(c.app.Number, 0, op)
}

// proposeInRegistry proposes a command in the management application.
func (c *call) proposeInRegistry(op command.Op) (command.Outcome, error) { return c.Propose(op) }

func (c *call) showDeployment() (*wire.Response, error) {
	return c.deploymentResponse(c.Functions.Deployment(c.Req.Context(), &c.app.Application))
}

func (c *call) deploy() (*wire.Response, error) {
	body, err := c.Req.JSON()
	if err != nil {
		return nil, err
	}
	if err := c.initializeApplication(); err != nil {
		return nil, err
	}
	return c.deploymentResponse(c.Functions.Deploy(c.Req.Context(), &c.app.Application, body, c.proposeInApplication))
}

func (c *call) undeploy() (*wire.Response, error) {
	number, err := c.Functions.Undeploy(c.Req.Context(), &c.app.Application, c.proposeInApplication)
	return c.deploymentResponse(map[string]uint64{"number": number}, err)
}

func (c *call) deploymentResponse(data any, err error) (*wire.Response, error) {
	if err != nil {
		return nil, err
	}
	return wire.Management(c.Req.Action()+" functions").Field("data", data), nil
}

func (c *call) functionLogs() (*wire.Response, error) {
	runs, unreachable, err := c.Functions.Logs(c.Req, &c.app.Application)
	if err != nil {
		return nil, err
	}
	resp := wire.Management("get function logs").Field("data", runs)
	if len(unreachable) > 0 {
		resp.Field("unreachable", unreachable)
	}
	return resp, nil
}
