package push

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/notifier"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// maxDeviceTokens limits the token properties of one device that are examined for a message
	// without payloads.
	maxDeviceTokens = 100
	// maxRivals limits the devices with the same token whose registrations are compared.
	maxRivals = 16
)

// page returns the deliveries for the next page of devices that the notification targets.
func (s *stepper) page() (items []command.NewDelivery, next []byte, err error) {
	// Space is freed only when a notification ends, so notifications that wait for it could block
	// each other forever.
	if s.task.Attempts >= maxUncaught && strings.HasPrefix(s.task.LastError, string(fault.QuotaExceeded)+":") {
		return nil, nil, fault.New(fault.QuotaExceeded, "the application's storage quota allows no more deliveries in progress")
	}
	if s.notif.pathQuery == nil || s.notif.payloadsErr != nil {
		return nil, nil, s.notif.payloadsErr
	}
	err = s.view(func(v *storage.View) (err error) {
		r := resolver{stepper: s, view: v, byKey: map[string]*route{}}
		items, next, err = r.nextPage()
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	if len(next) > maxPosition {
		return nil, nil, fault.New(fault.IllegalArgument, "notification target is too long to resolve")
	}
	return items, next, nil
}

// resolver turns one page of a notification's target into deliveries.
type resolver struct {
	*stepper
	view   *storage.View
	routes []*route          // notifiers of the payloads, in their order
	byKey  map[string]*route // notifiers that devices have named; nil for an unknown one
}

func (r *resolver) nextPage() (items []command.NewDelivery, next []byte, err error) {
	r.routes, err = routesOf(r.view, r.task.App, r.notif, r.cfg.Providers)
	if err != nil {
		return nil, nil, err
	}
	if len(r.routes) == 0 && r.notif.content == nil {
		return nil, nil, nil
	}
	if err := r.wakePools(); err != nil {
		return nil, nil, err
	}
	// A device can have several deliveries, so a page may not fit into one command.
	for limit := r.cfg.PageSize; ; limit /= 2 {
		items, next, err = r.readPage(limit)
		if err != nil {
			return items, next, err
		}
		if len(items) <= command.MaxDeliveries {
			return items, next, nil
		}
	}
}

// wakePools starts sending the deliveries that the previous step has queued.
func (r *resolver) wakePools() error {
	if r.state.rest == nil {
		return nil
	}
	for _, route := range r.routes {
		r.queue.wake(route.number, r.notif.number)
	}
	if r.notif.content == nil {
		return nil
	}
	waiting, err := waitingNotifiers(r.view, r.task.App)
	for _, number := range waiting {
		r.queue.wake(number, r.notif.number)
	}
	return err
}

func (r *resolver) readPage(limit int) (items []command.NewDelivery, next []byte, err error) {
	n := r.notif
	found, next, err := r.targets.Devices(r.ctx, r.view, r.task.App, n.pathQuery, n.filters, n.useGraph, r.state.rest, limit)
	if err != nil {
		return nil, nil, err
	}
	items = make([]command.NewDelivery, 0, len(found))
	for i := range found {
		items, err = r.appendDeliveries(items, &found[i])
		if err != nil {
			return nil, nil, err
		}
	}
	return items, next, nil
}

// appendDeliveries appends a delivery for the first payload for which a device has a token or, if
// the notification has no payloads, for each of the device's tokens.
func (r *resolver) appendDeliveries(items []command.NewDelivery, device *entity.Recipient) (_ []command.NewDelivery, err error) {
	routes := r.routes
	if r.notif.content != nil {
		routes, err = r.routesOfDevice(device.JSON)
		if err != nil {
			return nil, err
		}
	}
	var slot uint16
	for _, route := range routes {
		if err := r.ctx.Err(); err != nil { // Each route searches the whole device.
			return nil, fmt.Errorf("choose notifier of device: %w", err)
		}
		registration, ok := route.tokenOf(device.JSON)
		if !ok {
			continue
		}
		owns, err := r.ownsToken(device, route, registration)
		if err != nil {
			return nil, err
		}
		if !owns {
			continue
		}
		items = append(items, command.NewDelivery{
			Device: entity.DeliveryNumber(device.Seq, slot), Notifier: route.number, User: device.User, Token: tokenDigest(route, registration),
		})
		if r.notif.content == nil {
			break
		}
		slot++
	}
	return items, nil
}

// routesOfDevice returns the notifiers for which a device has a token property.
func (r *resolver) routesOfDevice(device []byte) (routes []*route, err error) {
	examined := 0
	for m := range jsontext.Members(device) {
		key, isToken := strings.CutSuffix(casefold.String(m.Name()), entity.TokenSuffix)
		if !isToken || isNull(m.Value) {
			continue
		}
		found, err := r.routeNamed(key)
		if err != nil {
			return nil, err
		}
		if found != nil && !slices.ContainsFunc(routes, func(other *route) bool { return other.number == found.number }) {
			routes = append(routes, found)
		}
		examined++
		if examined == maxDeviceTokens {
			break
		}
	}
	return routes, nil
}

// routeNamed returns the notifier with the given name or UUID, or nil if there is no usable one.
func (r *resolver) routeNamed(key string) (*route, error) {
	if found, known := r.byKey[key]; known {
		return found, nil
	}
	c, _, err := storage.ReadCollectionID(r.view, r.task.App, notifiers)
	if err != nil {
		return nil, err
	}
	e, exists, err := findNotifier(r.view, r.task.App, c, key)
	if err != nil {
		return nil, err
	}
	var found *route
	if exists {
		// An import can store a malformed notifier, which must not keep the others from sending.
		found, _ = newRoute(&e, r.cfg.Providers)
	}
	r.byKey[key] = found
	return found, nil
}

// ownsToken reports whether no other device has registered a device's token later. A registration
// removes the token from the others, but imported and older devices can still share it. A broadcast
// needs no check, because it also selects the owner.
func (r *resolver) ownsToken(device *entity.Recipient, route *route, own deviceToken) (bool, error) {
	if r.cfg.SharedTokens || device.IsBroadcast {
		return true, nil
	}
	for _, property := range route.properties() {
		rivals, err := r.targets.DevicesWithToken(r.ctx, r.view, r.task.App, property, own.token.Display, maxRivals)
		if err != nil {
			return false, err
		}
		for i := range rivals {
			if rivals[i].Seq == device.Seq {
				continue
			}
			rival, _, err := readDevice(r.view, r.task.App, rivals[i].Seq)
			if err != nil {
				return false, err
			}
			lead := registeredAt(&rival, property) - registeredAt(&device.Entity, own.property)
			if lead > 0 || (lead == 0 && rival.Seq > device.Seq) {
				return false, nil
			}
		}
	}
	return true, nil
}

// tokenDigest identifies a token of a notifier among the deliveries of a notification.
func tokenDigest(r *route, registration deviceToken) [16]byte {
	text := binary.BigEndian.AppendUint64(make([]byte, 0, 256), uint64(r.number))
	sum := sha256.Sum256(append(text, notifier.CanonicalToken(registration.token.Display)...))
	return [16]byte(sum[:16])
}
