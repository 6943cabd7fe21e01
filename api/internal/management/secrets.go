package management

import "github.com/trellisdb/trellis/api/internal/wire"

func (c *call) listSecrets() (*wire.Response, error) {
	names, err := c.Functions.SecretNames(c.Req.Context(), &c.app.Application)
	if err != nil {
		return nil, err
	}
	return wire.Management("get function secrets").Field("data", names), nil
}

// secretName returns the last segment of the request path.
func (c *call) secretName() string {
	segments := c.Req.Segments()
	return segments[len(segments)-1]
}

func (c *call) setSecret() (*wire.Response, error) {
	body, err := c.Req.JSON()
	if err != nil {
		return nil, err
	}
	if err := c.Functions.SetSecret(&c.app.Application, c.secretName(), body, c.proposeInApplication); err != nil {
		return nil, err
	}
	return wire.Management("set function secret"), nil
}

func (c *call) deleteSecret() (*wire.Response, error) {
	if err := c.Functions.DeleteSecret(c.secretName(), c.proposeInApplication); err != nil {
		return nil, err
	}
	return wire.Management("delete function secret"), nil
}
