package appconfig

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// The state machine cannot lock the [remaining] settings during a build. Each of them has a version
// where it is stored, which every save changes. A deployment is activated only if the versions are
// those of its plan, and then writes each setting with compare-and-swap on its version. A save
// therefore needs no other partition, and can never be overwritten.

// These constants name the steps of [Service.ApplyRemaining]. They are stored with a build.
const (
	recordStep    = "record"
	providersStep = "providers"
	webhookStep   = "webhooks." // followed by the webhook's name
)

// steps returns the names of the steps that have something to do.
func (r *remaining) steps() (steps []string) {
	if len(r.Record) > 0 {
		steps = append(steps, recordStep)
	}
	if r.Providers != nil {
		steps = append(steps, providersStep)
	}
	for _, name := range slices.Sorted(maps.Keys(r.Webhooks)) {
		steps = append(steps, webhookStep+name)
	}
	return steps
}

// version returns the version of the settings that a step writes.
func (st *state) version(step string) string {
	switch step {
	case recordStep:
		return strconv.FormatUint(uint64(st.app.Record.Rev), 10)
	case providersStep:
		return entity.HashID(st.sealedProviders).String()
	}
	if w := st.hooks[strings.TrimPrefix(step, webhookStep)]; w != nil {
		return w.Version
	}
	return ""
}

// savedSettings describes the settings that a step writes, unless its name does.
var savedSettings = map[string]string{recordStep: "a setting of auth, branding or rateLimits", providersStep: "a provider"}

// transition is the planned change of one of the remaining settings.
type transition struct {
	From json.RawMessage `json:"from"`
	To   json.RawMessage `json:"to"`
}

const providerPrefix = "auth.providers."

// remainingSettings returns the values that [Service.ApplyRemaining] replaces as a whole, by their
// paths in the document.
func (d *Document) remainingSettings() map[string]any {
	settings := map[string]any{
		"auth.requireEmailConfirmation": d.Auth.RequireEmailConfirmation,
		"auth.requireApproval":          d.Auth.RequireApproval,
		"auth.signIn":                   d.Auth.SignIn,
		"auth.tokenTtl":                 d.Auth.TokenTTL,
		"auth.redirectUris":             append([]string(nil), d.Auth.RedirectURIs...),
		"branding":                      d.comparableBranding(),
		"rateLimits.address":            d.RateLimits.Address,
		"rateLimits.user":               d.RateLimits.User,
		"rateLimits.all":                d.RateLimits.All,
	}
	for name, provider := range d.Auth.Providers {
		settings[providerPrefix+name] = provider
	}
	for name, webhook := range d.Webhooks {
		settings["webhooks."+name] = webhook
	}
	return settings
}

// comparableBranding returns the branding, or a hash of it if it is large, so that the command of a
// deployment stays small. A build that release 0.4 has stored has the value, which is smaller.
func (d *Document) comparableBranding() any {
	const maxBytes = 640 << 10
	text := mustMarshal(d.Branding)
	if len(text) > maxBytes {
		return entity.HashID(text).String()
	}
	return d.Branding
}

// transitions returns the remaining settings that differ between two documents, by path.
func transitions(stored, target *Document) map[string]transition {
	from := stored.remainingSettings()
	to := target.remainingSettings()
	changed := map[string]transition{}
	for _, path := range slices.Concat(slices.Collect(maps.Keys(from)), slices.Collect(maps.Keys(to))) {
		if !equal(from[path], to[path]) {
			changed[path] = transition{From: mustMarshal(from[path]), To: mustMarshal(to[path])}
		}
	}
	return changed
}

// changesProvider reports whether the deployment adds, changes or removes a provider.
func (r *remaining) changesProvider(name string) bool {
	_, planned := r.Transitions[providerPrefix+name]
	return planned || r.ID == ""
}

// CheckRemaining returns a PreconditionFailed error if [Service.ApplyRemaining] would overwrite a
// change that was made after the plan. text may be empty.
func (s *Service) CheckRemaining(ctx context.Context, app entity.AppID, text []byte) error {
	if len(text) == 0 {
		return nil
	}
	r, err := decodeRemaining(text)
	if err != nil {
		return err
	}
	if err := s.checkLockdown(ctx, app, r.Lockdown); err != nil {
		return err
	}
	return s.checkUnsaved(ctx, app, r, r.steps()...)
}

// checkUnsaved compares the versions for the given steps, and all planned values, with the plan.
func (s *Service) checkUnsaved(ctx context.Context, number entity.AppID, r *remaining, steps ...string) error {
	app, err := s.Directory.ApplicationByNumber(ctx, number)
	if err != nil {
		return err
	}
	st := &state{app: app}
	if err := s.readRemaining(ctx, st); err != nil {
		return err
	}
	current := st.remainingSettings()
	for _, path := range slices.Sorted(maps.Keys(r.Transitions)) {
		planned := r.Transitions[path]
		if !equal(current[path], planned.From) && !equal(current[path], planned.To) {
			return fault.New(fault.PreconditionFailed, "%.300s was changed during the deployment; review the change and deploy again", path)
		}
	}
	for _, step := range steps {
		if planned, isKnown := r.Versions[step]; isKnown && st.version(step) != planned {
			return fault.New(fault.PreconditionFailed, "%.300s was changed during the deployment; review the change and deploy again", cmp.Or(savedSettings[step], step))
		}
	}
	return nil
}

// stepProposer returns the function that proposes the command for one step of
// [Service.ApplyRemaining] in the application in. The function calls [Service.checkUnsaved]
// first, so a command with compare-and-swap cannot overwrite a concurrent change. It skips a step
// that has succeeded before, because an administrator may since have restored the former value.
func (s *Service) stepProposer(ctx context.Context, app entity.AppID, r *remaining, in entity.AppID, step string) func(command.Op) error {
	if r.ID == "" {
		return func(op command.Op) error { return s.propose(ctx, in, op) }
	}
	key := command.RequestID(entity.HashID([]byte(r.ID), []byte(step)))
	return func(op command.Op) error {
		cmd := command.Command{App: in, Op: op, Idempotent: &command.Idempotent{Key: key, Fingerprint: key}}
		for attempt := 0; ; attempt++ { // Find the first attempt that has no recorded outcome.
			cmd.Request = command.RequestID(entity.HashID(key[:], []byte(strconv.Itoa(attempt))))
			recorded, found, err := cluster.Recorded(ctx, s.Cluster, in, key, key, cmd.Request)
			if err != nil {
				return err
			}
			if !found {
				break
			}
			if recorded.Outcome.Fault == nil {
				return nil
			}
		}
		if err := s.checkUnsaved(ctx, app, r, step); err != nil {
			return err
		}
		_, err := cluster.Run(ctx, s.Cluster, command.Unrestricted(), cmd)
		return err
	}
}
