package push

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// storedNotification is a parsed notification entity.
type storedNotification struct {
	number        entity.Seq
	id            entity.ID
	rev           entity.Seq
	facts         entity.NotificationProperties
	payloads      jsontext.Fields
	content       *provider.Content // message for all notifiers; nil if there are payloads
	payloadsErr   error             // reason why the payloads or the content were not parsed
	pathQuery     []byte
	filters       []byte
	useGraph      bool
	debug         bool
	saveReceipts  bool
	processed     bool // whether target resolution has finished, successfully or not
	hasStatistics bool // whether the entity has a statistics property
	priority      provider.Priority
}

// readNotification reads a notification. It calls find with the ID of the notifications collection
// to look up the entity. It returns nil if the notification does not exist.
func readNotification(v storage.Reader, app entity.AppID, find func(c entity.CollectionID) (entity.Entity, bool, error)) (*storedNotification, error) {
	c, ok, err := storage.ReadBuiltInID(v, app, notifications.Collection)
	if err != nil || !ok {
		return nil, err
	}
	e, ok, err := find(c)
	if err != nil || !ok {
		return nil, err
	}
	return parseNotification(&e)
}

func notificationByID(v storage.Reader, app entity.AppID, id entity.ID) (*storedNotification, error) {
	return readNotification(v, app, func(c entity.CollectionID) (entity.Entity, bool, error) { return storage.ReadEntityByID(v, app, c, id) })
}

func notificationByNumber(v storage.Reader, app entity.AppID, number entity.Seq) (*storedNotification, error) {
	return readNotification(v, app, func(c entity.CollectionID) (entity.Entity, bool, error) { return storage.ReadEntity(v, app, c, number) })
}

func parseNotification(e *entity.Entity) (*storedNotification, error) {
	n := &storedNotification{number: e.Seq, id: e.ID, rev: e.Rev}
	var err error
	if n.facts, err = entity.ReadNotificationProperties(e.JSON); err != nil {
		return nil, fmt.Errorf("decode notification %s: %w", e.ID, err)
	}
	var p struct {
		Payloads     json.RawMessage `json:"payloads"`
		PathQuery    json.RawMessage `json:"pathQuery"`
		Filters      json.RawMessage `json:"filters"`
		Statistics   json.RawMessage `json:"statistics"`
		Processed    json.RawMessage `json:"processingFinished"`
		Priority     json.RawMessage `json:"priority"`
		Given        json.RawMessage `json:"priorityGiven"`
		UseGraph     json.RawMessage `json:"useGraph"`
		Debug        json.RawMessage `json:"debug"`
		SaveReceipts json.RawMessage `json:"saveReceipts"`
	}
	if err := json.Unmarshal(e.JSON, &p); err != nil {
		return nil, fmt.Errorf("decode notification %s: %w", e.ID, err)
	}
	n.payloadsErr = checkMembers("payloads", p.Payloads)
	if n.payloadsErr == nil && !isNull(p.Payloads) {
		if n.payloads, err = jsontext.ParseFields(p.Payloads); err != nil {
			return nil, fmt.Errorf("decode payloads of notification %s: %w", e.ID, err)
		}
	}
	if isNull(p.Payloads) && !isNull(p.PathQuery) {
		n.content, n.payloadsErr = provider.ParseContent(e.JSON)
	}
	if !isNull(p.PathQuery) {
		n.pathQuery = p.PathQuery
	}
	if !isNull(p.Filters) {
		n.filters = p.Filters
	}
	n.useGraph = string(p.UseGraph) == "true"
	n.debug = string(p.Debug) == "true"
	n.saveReceipts = string(p.SaveReceipts) != "false"
	n.hasStatistics = !isNull(p.Statistics)
	n.processed = !isNull(p.Processed) && string(p.Processed) != "0"
	// The stored priority defaults to "normal" when the client specifies none. Use PriorityNormal
	// only if the client requested that priority explicitly.
	switch priority, _ := provider.JSONString(p.Priority); {
	case strings.EqualFold(priority, "high"):
		n.priority = provider.PriorityHigh
	case strings.EqualFold(priority, "normal") && string(p.Given) == "true":
		n.priority = provider.PriorityNormal
	}
	return n, nil
}

func (n *storedNotification) expired(now time.Time) bool {
	return n.facts.Expire != 0 && n.facts.Expire <= now.UnixMilli()
}

// expires returns the expiration time, or the zero time if the notification never expires.
func (n *storedNotification) expires() time.Time {
	if n.facts.Expire == 0 {
		return time.Time{}
	}
	return time.UnixMilli(n.facts.Expire)
}

// wantsReceipt reports whether a receipt should be written for a delivery. For a successful
// delivery, a receipt is written only if the notification's debug property is set or the caller
// requests receipts for all deliveries.
func (n *storedNotification) wantsReceipt(sent, all bool) bool {
	return n.saveReceipts && (!sent || n.debug || all)
}
