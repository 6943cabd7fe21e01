package notifications

import (
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
)

// checkTokens validates each push token in a device document against its provider's requirements
// and records the registration time. It accepts a token for an unknown notifier, because that
// notifier may be created later.
func (c *call) checkTokens(doc *document.Document) error {
	for i := range doc.Properties {
		if err := CheckTokenSize(doc.Properties[i].Key, doc.Properties[i].Value); err != nil {
			return err
		}
	}
	if err := recordRegistrations(doc, c.Now()); err != nil {
		return err
	}
	var tokens []*document.Property
	for i := range doc.Properties {
		p := &doc.Properties[i]
		if _, ok := notifierOfToken(p.Key); ok && p.Value != nil && !p.Empty {
			tokens = append(tokens, p)
		}
	}
	if len(tokens) == 0 {
		return nil
	}
	if len(tokens) > maxTokens {
		return fault.New(fault.IllegalArgument, "device must not be registered for more than %d notifiers", maxTokens)
	}
	return c.ReadLatest(func(v *storage.View) error {
		for _, p := range tokens {
			name, _ := notifierOfToken(p.Key)
			n, found, err := c.briefNotifier(v, name)
			if err != nil {
				return err
			}
			if found {
				if err = c.Push.CheckToken(n.JSON, p.Value); err != nil {
					return err
				}
			}
			c.claimAfterSuccess(p, &n)
		}
		return nil
	})
}

// authorizeUpdateByName rejects an update that addresses an existing device by name if the caller
// may not read that device. Guests may write to any device and names are easy to guess, so without
// this check a guest could overwrite another person's device. Such callers must use the device's
// UUID.
func authorizeUpdateByName(c *entities.Call, t *command.Target) error {
	if t == nil || len(t.Aliases) == 0 || c.Req.Access.May(auth.Get, []string{deviceCollection, t.Aliases[0].Value}) {
		return nil
	}
	_, found, err := c.Lookup(t)
	if err != nil {
		return err
	}
	if found {
		return fault.New(fault.Unauthorized, "device with this name already exists; use its UUID to update it")
	}
	return nil
}

// Limits on the push tokens that one request may set on a device.
const (
	maxTokens = 100
	// maxTokenBytes is the maximum size of a token's JSON value. The largest tokens are Web Push
	// subscriptions encoded as strings.
	maxTokenBytes = 16 << 10
)

// CheckTokenSize returns an IllegalArgument error if a device property is an oversized push token.
func CheckTokenSize(property string, value []byte) error {
	if _, isToken := notifierOfToken(property); isToken && len(value) > maxTokenBytes {
		return fault.New(fault.IllegalArgument, "push token must be at most %d bytes long (got %d)", maxTokenBytes, len(value))
	}
	return nil
}

// interceptDevices handles a POST request that sends notifications to the devices that match a
// query. It requires permission to notify all devices. Permission to POST to the collection is not
// sufficient, because guests have that permission in order to create devices.
func (c *call) interceptDevices() (*wire.Response, bool, error) {
	if c.Req.Method() != "POST" {
		return nil, false, nil
	}
	picked, rest, err := c.SelectFromPath()
	if err != nil {
		return nil, false, nil // Fall through to the other handlers, which report the error in the path.
	}
	if !picked.SelectAll || len(rest) > 0 {
		return nil, false, nil
	}
	p := &entities.Params{Segment: picked.Params, URLQuery: c.Req}
	if !p.HasQuery() {
		return nil, false, nil
	}
	text, err := c.Req.JSON()
	if err != nil || text == nil {
		return nil, false, nil // Fall through to the handler that creates devices, which reports a malformed body.
	}
	notifies := false
	err = c.Req.Compute(len(text), func() error {
		notifies = containsNotification(text)
		return nil
	})
	if err != nil {
		return nil, false, err
	}
	if !notifies {
		return nil, false, nil
	}
	if err := c.authorizeBroadcast(); err != nil {
		return nil, true, err
	}
	if err := c.RejectIgnoredParams(picked.Params); err != nil {
		return nil, true, err
	}
	token, err := queryToken(deviceCollection, p)
	if err != nil {
		return nil, true, err
	}
	resp, err := c.notify([]pathToken{token}, "/devices/notifications")
	return resp, true, err
}

// containsNotification reports whether body has a "payloads" object or a message for all
// notifiers. If body is an array, it reports whether any element has one.
func containsNotification(body []byte) bool {
	if jsontext.First(body) != '[' {
		return isNotification(body)
	}
	for element := range jsontext.Elements(body) {
		if isNotification(element) {
			return true
		}
	}
	return false
}

func isNotification(value []byte) bool {
	if jsontext.First(value) != '{' {
		return false
	}
	payloads, ok := jsontext.Find(value, "payloads")
	return (ok && payloads.Value[0] == '{') || hasContent(value)
}
