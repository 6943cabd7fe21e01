package notifications

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
)

// Routes documents the operations of the data route that send notifications.
func Routes() []route.Route {
	path := func(collection string) string { return route.InApp + "/" + collection + "/{entity}/notifications" }
	return route.DataOperations([]route.Route{{
		Pattern: "POST " + path(deviceCollection), Aliases: []string{path(userCollection), path(groupCollection)},
		Doc:     "Sends a push notification to a device, or to the devices of a user or group. The name `*` selects all of them.",
		Request: notificationRequest{}, Response: entities.CreatedResponse{},
		Example: `{"title": "Order shipped", "body": "It arrives on Monday.", "url": "/orders/17"}`,
	}})
}

type notificationRequest struct {
	route.Open
	Title        string       `json:"title,omitempty" doc:"title of a message for all notifiers"`
	Body         string       `json:"body,omitempty" doc:"text of that message"`
	URL          string       `json:"url,omitempty" doc:"web address, app link or path that the message opens"`
	Data         route.Object `json:"data,omitempty" doc:"values that the app receives with the message"`
	Payloads     route.Object `json:"payloads,omitempty" doc:"native payloads by name or UUID of the notifier, which are sent instead of that message"`
	Deliver      int64        `json:"deliver,omitempty" doc:"scheduled delivery time, in Unix milliseconds"`
	Expire       int64        `json:"expire,omitempty" doc:"expiration time, in Unix milliseconds"`
	Debug        bool         `json:"debug,omitempty" doc:"also create receipts for successful deliveries"`
	SaveReceipts bool         `json:"saveReceipts,omitempty" doc:"if false, create no receipts"`
	Priority     string       `json:"priority,omitempty" enum:"high,normal"`
	UseGraph     bool         `json:"useGraph,omitempty" doc:"apply the filters"`
	Filters      route.Object `json:"filters,omitempty" doc:"properties of which a device must match at least one"`
}
