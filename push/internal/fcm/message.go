package fcm

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/push/provider"
)

// content returns a new v1 API message, without its target and the options that a notification has.
func (p *payload) content() jsontext.Fields {
	switch {
	case p.message != nil:
		return slices.Clone(p.message)
	case p.isNotification:
		body := provider.Object(jsontext.Fields{{Name: "body", Value: provider.Marshal(p.notification)}})
		return jsontext.Fields{{Name: "notification", Value: body}}
	}
	return jsontext.Fields{{Name: "data", Value: provider.Object(asStrings(p.data))}}
}

// option is a string at a path of a v1 API message.
type option struct {
	path  []string
	value string
}

// deliveryOptions returns the priority and the lifetime of a message for each platform. It omits
// those that the client has not set, because FCM's default priority depends on the content.
func deliveryOptions(cfg *provider.Config, m provider.Message, p *payload) (list []option) {
	add := func(value string, path ...string) { list = append(list, option{path, value}) }
	level := priority(m, p)
	if level != "" {
		add(strings.ToUpper(level), "android", "priority")
		add(level, "webpush", "headers", "Urgency")
	}
	if level == "normal" { // 10 is the default for an alert, and is invalid for a background message.
		add("5", "apns", "headers", "apns-priority")
	}
	if seconds := ttl(cfg, m, p); seconds >= 0 {
		expires := cfg.Now().Unix() + seconds
		add(strconv.FormatInt(seconds, 10)+"s", "android", "ttl")
		add(strconv.FormatInt(seconds, 10), "webpush", "headers", "TTL")
		add(strconv.FormatInt(expires, 10), "apns", "headers", "apns-expiration")
	}
	if p.collapseKey != "" {
		add(p.collapseKey, "android", "collapse_key")
	}
	return list
}

// withDeliveryOptions adds the options that a message lacks. It may modify the message.
func withDeliveryOptions(message jsontext.Fields, options []option) jsontext.Fields {
	for _, o := range options {
		message = withDefault(message, o.path, provider.Marshal(o.value))
	}
	return message
}

// withDefault sets a path of an object unless it has a value, and may modify the object. Names
// ignore case, because some of them are HTTP headers.
func withDefault(object jsontext.Fields, path []string, value json.RawMessage) jsontext.Fields {
	at := slices.IndexFunc(object, func(f jsontext.Field) bool { return strings.EqualFold(f.Name, path[0]) })
	if at < 0 && len(path) == 1 {
		return append(object, jsontext.Field{Name: path[0], Value: value})
	}
	if at < 0 {
		return append(object, jsontext.Field{Name: path[0], Value: provider.Object(withDefault(nil, path[1:], value))})
	}
	if len(path) == 1 {
		return object
	}
	inner, err := provider.Members(object[at].Value)
	if err == nil { // Otherwise, FCM reports the invalid value.
		object[at].Value = provider.Object(withDefault(inner, path[1:], value))
	}
	return object
}

// priority returns "high" or "normal", or "" if the client has set no priority.
func priority(m provider.Message, p *payload) string {
	switch {
	case p.priority != "":
		return p.priority
	case m.Priority == provider.PriorityHigh:
		return "high"
	case m.Priority == provider.PriorityNormal:
		return "normal"
	}
	return ""
}

// ttl returns the message's time to live in seconds, or -1 if it is unspecified.
func ttl(cfg *provider.Config, m provider.Message, p *payload) int64 {
	switch {
	case p.ttl >= 0:
		return p.ttl
	case m.Expires.IsZero():
		return -1
	}
	return min(max(int64(m.Expires.Sub(cfg.Now()).Seconds()), 0), maxTTL)
}
