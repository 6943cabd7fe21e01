package management

import (
	"strconv"

	"github.com/trellisdb/trellis/api/internal/webhooks"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// parseWebhookChange parses the webhook settings in the request body. It first checks that this
// node can handle the request, because a request cannot be forwarded after its body has been read.
func (c *call) parseWebhookChange() (change webhooks.Change, err error) {
	if err := c.Webhooks.CheckLocalReplica(c.Req.Context(), &c.app.Application); err != nil {
		return change, err
	}
	v, err := c.Req.Object()
	if err != nil {
		return change, err
	}
	stringFields := map[string]**string{"name": &change.Name, "url": &change.URL, "collection": &change.Collection, "ql": &change.Condition, "since": &change.Since}
	for key, value := range v.Members() {
		switch to := stringFields[key]; {
		case to != nil:
			text, ok := value.Text()
			if *to = &text; !ok {
				err = illegalArgument("%s must be a string", key)
			}
		case key == "paused":
			paused, ok := value.Bool()
			if change.Paused = &paused; !ok {
				err = illegalArgument("paused must be true or false")
			}
		case key == "maxChanges":
			n, failed := strconv.Atoi(string(value))
			if change.MaxChanges = &n; failed != nil {
				err = illegalArgument("maxChanges must be an integer between 1 and %d", webhooks.DefaultMaxChanges)
			}
		case key == "headers":
			change.Headers, err = webhooks.ParseHeaders(value)
		default:
			err = illegalArgument("unknown webhook setting %q; must be name, url, collection, ql, since, paused, maxChanges or headers", fault.Ellipsize(key, 100))
		}
		if err != nil {
			return change, err
		}
	}
	return change, nil
}

func (c *call) listWebhooks() (*wire.Response, error) {
	list, err := c.Webhooks.List(c.Req.Context(), &c.app.Application)
	if err != nil {
		return nil, err
	}
	return wire.Management("get webhooks").Field("data", list).Field("count", len(list)), nil
}

func (c *call) createWebhook() (*wire.Response, error) {
	change, err := c.parseWebhookChange()
	if err != nil {
		return nil, err
	}
	id := entity.NewID()
	if once, named, err := c.Req.IdempotencyKey(0); err != nil {
		return nil, err
	} else if named {
		// Derive the ID from the idempotency key, so that a retry returns the same webhook.
		id = entity.HashID(once.Command[:])
	}
	status, err := c.Webhooks.Create(c.Req.Context(), &c.app.Application, id, change, c.proposeInApp)
	return c.webhookResponse(status, err)
}

// proposeInApp proposes a command that modifies the application named in the request path.
func (c *call) proposeInApp(op command.Op) error {
	_, err := c.ProposeIn(c.app.Number, 0, op)
	return err
}

func (c *call) showWebhook() (*wire.Response, error) {
	return c.webhookResponse(c.Webhooks.Find(c.Req.Context(), &c.app.Application, c.segment("webhook")))
}

func (c *call) changeWebhook() (*wire.Response, error) {
	change, err := c.parseWebhookChange()
	if err != nil {
		return nil, err
	}
	return c.webhookResponse(c.Webhooks.Edit(c.Req.Context(), &c.app.Application, c.segment("webhook"), change, c.proposeInApp))
}

func (c *call) removeWebhook() (*wire.Response, error) {
	return c.webhookResponse(c.Webhooks.Remove(c.Req.Context(), &c.app.Application, c.segment("webhook"), c.proposeInApp))
}

func (c *call) rotateWebhook() (*wire.Response, error) {
	return c.webhookResponse(c.Webhooks.Rotate(c.Req.Context(), &c.app.Application, c.segment("webhook"), c.proposeInApp))
}

func (c *call) webhookResponse(status *webhooks.Webhook, err error) (*wire.Response, error) {
	if err != nil {
		return nil, err
	}
	return wire.Management(c.Req.Action()+" webhook").Field("data", status), nil
}
