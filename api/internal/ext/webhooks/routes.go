package webhooks

import (
	"strconv"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Routes returns the routes that manage webhooks.
func (s *Service) Routes() []route.Route {
	const newWebhook = `{"url": "https://example.com/hook", "collection": "todos", "ql": "done = false", "maxChanges": 100, "headers": {"Authorization": "Bearer 9f3c"}}`
	return []route.Route{{
		Pattern: "GET " + route.App + "/webhooks", Handle: s.listWebhooks, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Lists the webhooks of an application. A webhook posts the changes in a collection to a URL.",
		Response: route.List[Webhook]{},
	}, {
		Pattern: "POST " + route.App + "/webhooks", Handle: s.createWebhook, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "webhook.create", Flags: route.OpaqueBody,
		Doc: "Creates a webhook. The response contains the signing secret, which cannot be retrieved later. The values of `headers` " +
			"are never returned.",
		Request: webhookRequest{}, Response: route.Result[Webhook]{}, Example: newWebhook,
	}, {
		Pattern: "GET " + route.App + "/webhooks/{webhook}", Handle: s.showWebhook, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Returns the settings and delivery status of a webhook.", Response: route.Result[Webhook]{},
	}, {
		Pattern: "PUT " + route.App + "/webhooks/{webhook}", Handle: s.changeWebhook, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "webhook.update", Flags: route.OpaqueBody,
		Doc: "Updates, pauses or resumes a webhook, or sets the position after which delivery continues. A failed webhook is retried. " +
			"If the webhook has custom headers, a request that changes `url` must also set `headers`.",
		Request: webhookUpdate{}, Response: route.Result[Webhook]{},
		Example: `{"paused": false, "since": "AwEy…", "url": "https://example.com/hook", "maxChanges": 100, "headers": {"Authorization": "Bearer 9f3c"}}`,
	}, {
		Pattern: "DELETE " + route.App + "/webhooks/{webhook}", Handle: s.removeWebhook, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "webhook.delete", Flags: route.OpaqueBody,
		Doc: "Deletes a webhook.", Response: route.Result[Webhook]{},
	}, {
		Pattern: "POST " + route.App + "/webhooks/{webhook}/secret", Handle: s.rotateWebhook, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "webhook.rotate", Flags: route.OpaqueBody,
		Doc:      "Generates a new signing secret for a webhook. For one day, messages are also signed with the previous secret.",
		Response: route.Result[Webhook]{},
	}}
}

// parseWebhookChange parses the webhook settings in the request body.
func parseWebhookChange(c *route.Call) (change Change, err error) {
	v, err := c.Req.Object()
	if err != nil {
		return change, err
	}
	stringFields := map[string]**string{"name": &change.Name, "url": &change.URL, "collection": &change.Collection, "ql": &change.Condition, "since": &change.Since}
	for key, value := range v.Members() {
		switch to := stringFields[key]; {
		case to != nil:
			text, ok := value.Text()
			*to = &text
			if !ok {
				err = fault.New(fault.IllegalArgument, "%s must be a string", key)
			}
		case key == "paused":
			paused, ok := value.Bool()
			change.Paused = &paused
			if !ok {
				err = fault.New(fault.IllegalArgument, "paused must be true or false")
			}
		case key == "maxChanges":
			n, parseErr := strconv.Atoi(string(value))
			change.MaxChanges = &n
			if parseErr != nil {
				err = fault.New(fault.IllegalArgument, "maxChanges must be an integer between 1 and %d", DefaultMaxChanges)
			}
		case key == "headers":
			change.Headers, err = ParseHeaders(value)
		default:
			err = fault.New(fault.IllegalArgument, "unknown webhook setting %q; must be name, url, collection, ql, since, paused, maxChanges or headers", fault.Ellipsize(key, 100))
		}
		if err != nil {
			return change, err
		}
	}
	return change, nil
}

func (s *Service) listWebhooks(c *route.Call) (*wire.Response, error) {
	list, err := s.List(c.Req.Context(), &c.App.Application)
	if err != nil {
		return nil, err
	}
	return wire.Management("get webhooks").Field("data", list).Field("count", len(list)), nil
}

func (s *Service) createWebhook(c *route.Call) (*wire.Response, error) {
	change, err := parseWebhookChange(c)
	if err != nil {
		return nil, err
	}
	id := entity.NewID()
	once, named, err := c.Req.IdempotencyKey(0)
	if err != nil {
		return nil, err
	}
	if named {
		// Derive the ID from the idempotency key, so that a retry returns the same webhook.
		id = entity.HashID(once.Command[:])
	}
	status, err := s.Create(c.Req.Context(), &c.App.Application, id, change, c.Apply)
	if err == nil && named { // If this request is a retry, the first attempt's secret is in effect.
		status.Secret, err = s.initialSecret(c.Req.Context(), &c.App.Application, id)
	}
	return webhookResponse(c, status, err)
}

func (s *Service) changeWebhook(c *route.Call) (*wire.Response, error) {
	change, err := parseWebhookChange(c)
	if err != nil {
		return nil, err
	}
	status, err := s.Edit(c.Req.Context(), &c.App.Application, c.Segment("webhook"), change, c.Apply)
	if err != nil {
		return nil, err
	}
	return webhookResponse(c, status, nil)
}

func (s *Service) removeWebhook(c *route.Call) (*wire.Response, error) {
	status, err := s.Remove(c.Req.Context(), &c.App.Application, c.Segment("webhook"), c.Apply)
	return webhookResponse(c, status, err)
}

func webhookResponse(c *route.Call, status *Webhook, err error) (*wire.Response, error) {
	if err != nil {
		return nil, err
	}
	return wire.Management(c.Req.Action()+" webhook").Field("data", status), nil
}

// showWebhook returns the settings and the delivery status of a webhook.
func (s *Service) showWebhook(c *route.Call) (*wire.Response, error) {
	t, h, err := s.find(c.Req.Context(), &c.App.Application, c.Segment("webhook"))
	if err != nil {
		return nil, err
	}
	return webhookResponse(c, newWebhook(&t, &h), nil)
}

// rotateWebhook generates a new secret and returns the webhook with that secret. For one day,
// messages are also signed with the previous secret.
func (s *Service) rotateWebhook(c *route.Call) (*wire.Response, error) {
	ctx := c.Req.Context()
	app := &c.App.Application
	id := c.Segment("webhook")
	_, err := s.edit(ctx, app, id, c.Apply, s.rotateSecret)
	if err != nil {
		return nil, err
	}
	// Read the secret back from storage. If this request is a retry, the secret generated by the
	// first attempt is the one in effect.
	t, h, err := s.find(ctx, app, id)
	if err != nil {
		return nil, err
	}
	webhook := newWebhook(&t, &h)
	webhook.Secret, err = s.secret(t.ID, h.Secret, h.SealedSecret)
	return webhookResponse(c, webhook, err)
}
