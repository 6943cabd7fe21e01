package push

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/notifier"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Limits on the work done to remove an invalid token.
const (
	tokenPageSize = 100 // number of devices read per page
	// maxTokenPages is the maximum number of pages of devices that are searched for the invalid
	// token. A device beyond this limit keeps the token until a message to that device fails.
	maxTokenPages     = 100
	maxReviseAttempts = 8 // maximum number of attempts to update an entity that is being modified concurrently
)

// clearToken removes an invalid token from every device that has it, except devices that registered
// the token after it became invalid.
func (e *Engine) clearToken(l *appQueue, it *item, since time.Time) {
	if err := e.tryClear(l, it, since); err != nil && e.sending.Err() == nil {
		e.log.Warn("failed to remove invalid token from all devices; will retry after the next failed message", "application", l.app, "notifier", it.route.id, "device", it.id, "error", err)
	}
}

func (e *Engine) tryClear(l *appQueue, it *item, since time.Time) error {
	drop := deadTokenPatch(it.route, it.registration.token.Display, since)
	if _, err := e.reviseDevice(l, it.id, drop); err != nil {
		return err
	}
	for _, property := range it.route.properties() {
		if err := e.clearTokenInProperty(l, property, it.registration.token.Display, drop); err != nil {
			return err
		}
	}
	return nil
}

func (e *Engine) clearTokenInProperty(l *appQueue, property, token string, drop func(*entity.Entity) ([]byte, error)) error {
	for range maxTokenPages {
		matches, err := e.devicesWithToken(l, property, token)
		if err != nil {
			return err
		}
		changed := false
		for i := range matches {
			revised, err := e.reviseDevice(l, matches[i], drop)
			if err != nil {
				return err
			}
			changed = changed || revised
		}
		if !changed || len(matches) < tokenPageSize {
			return nil
		}
	}
	return nil
}

func (e *Engine) devicesWithToken(l *appQueue, property, token string) (list []entity.ID, err error) {
	err = l.limitRead(e.sending, func(ctx context.Context) error {
		v, err := l.view()
		if err != nil {
			return err
		}
		found, err := e.targets.DevicesWithToken(ctx, v, l.app, property, token, tokenPageSize)
		for i := range found {
			list = append(list, found[i].ID)
		}
		return errors.Join(err, v.Close())
	})
	return list, err
}

// deadTokenPatch returns a function that builds the patch to remove an invalid token from a device.
// The since argument is the time at which the token became invalid. The patch is nil if the device
// has a different token or registered this token after that time.
func deadTokenPatch(r *route, token string, since time.Time) func(*entity.Entity) ([]byte, error) {
	return func(device *entity.Entity) ([]byte, error) {
		return tokenPatch(device, r, token, nil, func(registered int64) bool {
			return since.IsZero() || registered <= since.UnixMilli()
		}), nil
	}
}

// registrationProperty returns the name of the device property in which the API records when the
// token in the given property was registered. Its value has the form {"at": <Unix milliseconds>}.
func registrationProperty(property string) string {
	return strings.TrimSuffix(property, entity.TokenSuffix) + ".notifier.registration"
}

// registeredAt returns the time at which a device registered a token, in Unix milliseconds. If the
// time was not recorded, it returns the device's modification time as an upper bound.
func registeredAt(device *entity.Entity, property string) int64 {
	var registration struct {
		At int64 `json:"at"`
	}
	if raw := valueOf(device.JSON, registrationProperty(property)); json.Unmarshal(raw, &registration) == nil && registration.At > 0 {
		return registration.At
	}
	return device.Modified
}

// tokenPatch returns a JSON patch that replaces a device's token with the given value, or removes
// the token if the value is nil. The callback receives the time at which the token was registered,
// and reports whether the property that holds the token should be changed. The patch is nil if no
// property needs to change.
func tokenPatch(device *entity.Entity, r *route, token string, value any, wanted func(registered int64) bool) []byte {
	var registration any
	if value != nil {
		registration = map[string]int64{"at": time.Now().UnixMilli()}
	}
	patch := map[string]any{}
	for _, property := range r.properties() {
		stored := valueOf(device.JSON, property)
		if isNull(stored) || !wanted(registeredAt(device, property)) {
			continue
		}
		if t, ok := r.provider.Token(stored); ok && notifier.CanonicalToken(t.Display) == notifier.CanonicalToken(token) {
			patch[property], patch[registrationProperty(property)] = value, registration
		}
	}
	if len(patch) == 0 {
		return nil
	}
	return provider.Marshal(patch)
}

// replaceToken replaces a device's token with the new token supplied by the push service.
func (e *Engine) replaceToken(l *appQueue, it *item, token string) {
	_, err := e.reviseDevice(l, it.id, func(device *entity.Entity) ([]byte, error) {
		return tokenPatch(device, it.route, it.registration.token.Display, token, func(int64) bool { return true }), nil
	})
	if err != nil && e.sending.Err() == nil {
		e.log.Warn("failed to replace device token; will retry after the next message", "application", l.app, "notifier", it.route.id, "device", it.id, "error", err)
	}
}

// reviseDevice applies the patch returned by change to a device, and reports whether the device was
// modified. It does nothing if the patch is nil or the device has been deleted.
func (e *Engine) reviseDevice(l *appQueue, id entity.ID, change func(*entity.Entity) ([]byte, error)) (bool, error) {
	return e.revise(l, devices, id, change)
}

// revise updates an entity with optimistic concurrency control. If the entity is modified before
// the patch is applied, revise reads it again and retries.
func (e *Engine) revise(l *appQueue, rules command.Rules, id entity.ID, change func(*entity.Entity) ([]byte, error)) (changed bool, err error) {
	for range maxReviseAttempts {
		var patch []byte
		var rev entity.Seq
		err := l.limitRead(e.sending, func(context.Context) error {
			stored, ok, err := l.readEntity(rules.Collection, id)
			if err != nil {
				return err
			}
			if !ok {
				return nil
			}
			rev = stored.Rev
			patch, err = change(&stored)
			return err
		})
		if err != nil {
			return false, err
		}
		if patch == nil {
			return false, nil
		}
		if !json.Valid(patch) {
			return false, fault.New(fault.Uncaught, "patch for entity %s is not valid JSON", id)
		}
		err = e.proposeWithRetry(l, command.Command{
			Request: command.RequestID(entity.NewID()), Op: command.ReviseEntity{Rules: rules, ID: id, Rev: rev, Patch: patch},
		})
		switch {
		case err == nil:
			return true, nil
		case fault.Is(err, fault.ServiceResourceNotFound):
			return false, nil
		case !fault.Is(err, fault.Conflict):
			return false, err
		}
	}
	return false, fault.New(fault.Conflict, "cannot update %s %s: too many concurrent modifications", rules.Type, id)
}

func (l *appQueue) readEntity(collection string, id entity.ID) (found entity.Entity, ok bool, err error) {
	v, err := l.view()
	if err != nil {
		return found, false, err
	}
	defer func() { err = errors.Join(err, v.Close()) }()
	c, ok, err := storage.ReadCollectionID(v, l.app, collection)
	if err != nil || !ok {
		return found, false, err
	}
	return storage.ReadEntityByID(v, l.app, c, id)
}
