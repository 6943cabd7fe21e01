package counters

import (
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/counters/requests"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
)

// Config configures events and counters.
type Config struct {
	ZeroResets bool `key:"counters-zero-resets" default:"true" help:"reset a counter when an event without strict=true increments it by 0, as in Usergrid; if false, such an event leaves the counter unchanged"`
}

// Kinds returns the definitions of the events and counters collections. Before the handlers of
// these collections read request counts, they flush the counts that are buffered in the given
// Counter.
func Kinds(requests *requests.Counter, cfg Config) []entities.Kind {
	newCall := func(c *entities.Call) *call { return &call{Call: c, requests: requests, cfg: cfg} }
	return []entities.Kind{
		{Collection: "events", Interceptor: eventHooks{newCall}, WriteGuard: eventHooks{newCall}},
		{Collection: "counters", Interceptor: counterHooks{newCall}, HasNoEntities: true},
	}
}

// eventHooks implements the special behavior of the events collection.
type eventHooks struct{ newCall func(*entities.Call) *call }

// Intercept serves requests for the events collection and for single events. Relations and
// subresources use the default handlers.
func (h eventHooks) Intercept(c *entities.Call) (*wire.Response, bool, error) {
	if c.Form() != entities.FormCollection && c.Form() != entities.FormEntity {
		return nil, false, nil
	}
	resp, err := entities.Negotiate(c, func(c *entities.Call) (*wire.Response, error) {
		if c.Form() == entities.FormEntity {
			return h.newCall(c).event(c.Segments()[1])
		}
		return h.newCall(c).events(c.Params())
	})
	return resp, true, err
}

// DenyCreate rejects events that are created through a connection, because they would not be
// counted.
func (eventHooks) DenyCreate() error {
	return fault.New(fault.UnsupportedAction, "cannot create an event through a connection; use POST /events, or /_events if the built-in collection has moved")
}

func (eventHooks) DenyUpdate() error { return immutableEventError() }

// counterHooks serves all requests for counters, which are not entities.
type counterHooks struct{ newCall func(*entities.Call) *call }

func (h counterHooks) Intercept(c *entities.Call) (*wire.Response, bool, error) {
	resp, err := h.newCall(c).serveCounters()
	return resp, true, err
}

// call is a request for events or counters.
type call struct {
	*entities.Call
	requests *requests.Counter
	cfg      Config
}
