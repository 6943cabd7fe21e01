package notifications

import (
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/storage"
)

// contentProperties lists the properties of a message for all notifiers. In a notification that has
// payloads, they are custom properties, but see [call.checkOneMessage].
var contentProperties = []string{"title", "body", "url", "data"}

// hasContent reports whether a JSON object has a title or a body, but no payloads.
func hasContent(object []byte) bool {
	has := func(name string) bool {
		m, found := jsontext.Find(object, name)
		return found && m.Value[0] != 'n'
	}
	return !has("payloads") && (has("title") || has("body"))
}

// checkContent validates the message that results from applying doc to the stored properties of a
// notification, which are nil for a new one.
func (c *call) checkContent(stored []byte, doc *document.Document) error {
	if used := c.Config.Protocol(); !protocol.PlainMessages.In(used) {
		return fault.New(fault.NotImplemented, `notification without "payloads" needs protocol %d, but the cluster uses protocol %d; retry after all nodes are upgraded`, protocol.PlainMessages, used)
	}
	var content jsontext.Builder
	for _, name := range contentProperties {
		if value := valueAfter(stored, doc, name); value != nil {
			content.Name(name).Raw(value)
		}
	}
	text := content.Finish()
	return c.Req.Compute(len(text), func() error { return c.Push.CheckContent(text) })
}

// valueAfter returns the value that a property has once doc is applied to stored, or nil.
func valueAfter(stored []byte, doc *document.Document, name string) []byte {
	if value := doc.Value(name); value != nil {
		return value
	}
	m, _ := jsontext.Find(stored, name)
	return m.Value
}

// checkOneMessage rejects a title or a body in a notification with payloads, because no device
// would show it. Usergrid stores them as custom properties, so it applies only in applications with
// the access mode "owner".
func (c *call) checkOneMessage(stored []byte, doc *document.Document) error {
	if !c.Req.App.Owned {
		return nil
	}
	for _, name := range []string{"title", "body"} {
		value := valueAfter(stored, doc, name)
		if value != nil && !jsontext.IsEmpty(value) {
			return fault.New(fault.IllegalArgument, `notification with "payloads" must not have a %q, which would not be sent; put the text in a payload for each notifier, or remove "payloads"`, name).WithProperty(name)
		}
	}
	return nil
}

// checkMessage validates the payloads or the content of a new notification with the given text. It
// returns the stored form of the payloads, or nil if there are none.
func (c *call) checkMessage(v *storage.View, text []byte, a *notificationInput, target []pathToken) ([]byte, error) {
	if !hasContent(text) {
		if err := c.checkOneMessage(nil, a.doc); err != nil {
			return nil, err
		}
		return c.checkPayloads(v, a.payloads)
	}
	if target == nil {
		return nil, fault.New(fault.RequiredProperty, "Entity %s requires a property named payloads, or recipients; send the message to a path such as /users/{user}/notifications", c.Type.Name).WithProperty("payloads")
	}
	return nil, c.checkContent(nil, a.doc)
}

// reviseMessage validates a change to the message of a stored notification, and adds new payloads
// to a.doc.
func (c *call) reviseMessage(v *storage.View, stored []byte, a *notificationInput) error {
	if a.payloads == nil && hasContent(stored) {
		return c.checkContent(stored, a.doc)
	}
	if a.payloads == nil { // A stored title must not prevent other changes, such as a cancellation.
		return c.checkOneMessage(nil, a.doc)
	}
	payloads, err := c.checkPayloads(v, a.payloads)
	if err != nil {
		return err
	}
	a.doc.SetAs("payloads", payloads)
	return c.checkOneMessage(stored, a.doc)
}
