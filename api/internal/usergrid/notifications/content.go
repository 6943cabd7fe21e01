package notifications

import (
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// contentProperties lists the properties of a message for all notifiers. In a notification that has
// payloads, they are custom properties.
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
	if used := c.Config.Protocol(); used < entity.PushProtocol {
		return fault.New(fault.NotImplemented, `notification without "payloads" needs protocol %d, but the cluster uses protocol %d; retry after all nodes are upgraded`, entity.PushProtocol, used)
	}
	var content jsontext.Builder
	for _, name := range contentProperties {
		value := doc.Value(name)
		if value == nil {
			m, _ := jsontext.Find(stored, name)
			value = m.Value
		}
		if value != nil {
			content.Name(name).Raw(value)
		}
	}
	text := content.Finish()
	return c.Req.Compute(len(text), func() error { return c.Push.CheckContent(text) })
}

// checkMessage validates the payloads or the content of a new notification with the given text. It
// returns the stored form of the payloads, or nil if there are none.
func (c *call) checkMessage(v *storage.View, text []byte, a *notificationInput, target []pathToken) ([]byte, error) {
	if !hasContent(text) {
		return c.checkPayloads(v, a.payloads)
	}
	if target == nil {
		return nil, fault.New(fault.RequiredProperty, "Entity %s requires a property named payloads, or recipients; send the message to a path such as /users/{user}/notifications", c.Type.Name).WithProperty("payloads")
	}
	return nil, c.checkContent(nil, a.doc)
}
