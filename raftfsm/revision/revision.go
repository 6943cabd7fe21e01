// Package revision computes the next version of an entity from a write.
//
// Every writer uses the same sequence of steps, which docs/reference/write-sequence.md describes.
// The state machine runs it to apply a command. A mutation runs it to see its own writes and to
// call hooks, and the rule tester runs it to explain a denial. The steps that need stored data or
// tenant code are delegated to a [Host]. The state machine then checks the constraints, which
// involve other entities.
//
// The package is deterministic and performs no I/O. Its results and its costs are part of the
// replication protocol. It reports invalid writes as a [command.Rejection], and an exhausted meter
// as [work.ErrExceeded].
package revision

import (
	"bytes"
	"cmp"
	"errors"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Host performs the steps that depend on the environment of a [Writer]. The Writer returns the
// errors of its methods unchanged.
type Host interface {
	// Stamp returns the stamp that applies to the caller's write of an entity, or nil.
	Stamp(id entity.ID) (*rule.Stamp, error)
	// CheckRule returns an error unless the caller may write e. The argument which is
	// [entity.RuleCreate] or [entity.RuleUpdate].
	CheckRule(which int, e *entity.Entity) error
	// RunHook runs the collection's hook, if there is one, and applies its changes to next with
	// [Writer.ApplyHookPatch]. It reports whether the hook made changes. former is nil for a new
	// entity.
	RunHook(w *Writer, former, next *entity.Entity) (changed bool, err error)
	// CheckSchema returns an error unless the properties satisfy the collection's schema.
	CheckSchema(properties []byte) error
}

// Source specifies where the properties of a write come from.
type Source byte

// Sources of a write.
const (
	// Client input passes through every step.
	Client Source = iota
	// Final properties get no default values and keep their spelling, because they are the result of
	// an earlier run of the sequence.
	Final
)

// Writer computes the versions that one caller writes to one collection. It is not safe for
// concurrent use.
type Writer struct {
	Host   Host
	Meter  *work.Meter // must not be nil
	Merger *jsontext.Merger

	App        entity.AppID
	Collection string
	Settings   *entity.Settings
	Model      *model.Model // compiled from Settings
	Paths      *model.Paths // compiled from Settings

	Protocol uint32 // protocol of the command

	By     command.Caller
	Source Source
	Strict bool // see [command.Command.Strict]
	// Anonymous reports whether the written entity is an anonymous user.
	Anonymous bool
	// Upgrade reports whether an update turns an anonymous user into a full user. It is a sign-up, so
	// it must satisfy the create rule, and can set the immutable properties that have no value.
	Upgrade bool
	// AnyIntegers disables [Writer.checkIntegers], for a plain write or a restore.
	AnyIntegers bool
	// IsRestore disables [model.CheckVectors] and [model.Paths.CheckRuleTimes].
	IsRestore bool
}

// New returns a Writer that works within the budget of one command. It is for callers outside the
// state machine.
func New(host Host, app entity.AppID, collection string, s *entity.Settings) *Writer {
	return &Writer{
		Host: host, Meter: work.NewMeter(command.DefaultBudget), Merger: &jsontext.Merger{Bounded: true},
		App: app, Collection: collection, Settings: s, Model: model.CompileFor(collection, s), Paths: model.CompilePaths(collection, s),
		Protocol: protocol.Newest,
	}
}

// Denial wraps the rejection of a write by property protection or by the stamp.
type Denial struct {
	error
	Step string // "protection" or "stamp"
}

// Unwrap returns the rejection.
func (d Denial) Unwrap() error { return d.error }

// IsProtected reports whether err is a denial by property protection.
func IsProtected(err error) bool {
	d, ok := errors.AsType[Denial](err)
	return ok && d.Step == "protection"
}

// Create completes the properties of a new entity. It does not assign sequence numbers.
func (w *Writer) Create(e *entity.Entity) (err error) {
	anonymous := w.isAnonymousSignIn(e)
	modeled := w.Settings.Modeled && w.Source == Client
	if w.By.SubjectToRules { // The caller can repeat a default or a stamped time in another form.
		if e.JSON, err = w.convertTimes(e.JSON); err != nil {
			return err
		}
	}
	if modeled && w.By.SubjectToRules {
		if e.JSON, err = w.Model.CheckCreate(w.Meter, e.JSON); err != nil {
			return Denial{rejection(err), "protection"}
		}
		if err := w.checkAccountCascades([]byte("{}"), e.JSON); err != nil {
			return Denial{rejection(err), "protection"}
		}
		if err := w.checkCreatorCascade(); err != nil {
			return Denial{rejection(err), "stamp"}
		}
	}
	if e.JSON, err = w.checkPaths(e.JSON, nil, nil); err != nil {
		return err
	}
	if modeled {
		if e.JSON, err = w.Model.WithDefaults(w.Meter, e.JSON); err != nil {
			return rejection(err)
		}
		if err := CheckSize(e.JSON); err != nil {
			return err
		}
	}
	if err := w.applyStamp(e); err != nil {
		return err
	}
	if e.JSON, err = w.convertTimes(e.JSON); err != nil {
		return err
	}
	if anonymous {
		return nil
	}
	if w.Anonymous { // There is no profile for the hook and the schema to check.
		return w.Host.CheckRule(entity.RuleCreate, e)
	}
	return w.approve(entity.RuleCreate, nil, e)
}

// Update sets next.JSON to the result of patching old. A patch cannot remove the required
// properties. The caller must have checked the read and update rules against old.
func (w *Writer) Update(old, next *entity.Entity, patch []byte, required []string) (err error) {
	// A protected time is unchanged if the patch has the same instant in another form.
	if patch, err = w.convertTimes(patch); err != nil {
		return err
	}
	if err := w.chargePatch(old, patch); err != nil {
		return err
	}
	accountWrite := w.IsAccountWrite(patch)
	var mask *model.Mask
	if w.By.SubjectToRules && w.Settings.Modeled {
		w.Meter.Add(model.FoldCost(w.Settings.Model.Hidden, w.Settings.Model.Public))
		mask = model.MaskOf(w.Settings, w.By.User).For(old.ID)
		if w.Upgrade {
			patch, err = w.Model.CheckUpgrade(w.Meter, old.JSON, patch)
		} else {
			patch, err = w.Model.CheckPatch(w.Meter, old.JSON, patch, mask)
		}
		if err == nil {
			err = w.checkAccountCascades(old.JSON, patch)
		}
		if err != nil {
			return Denial{rejection(err), "protection"}
		}
	}
	if !accountWrite {
		if patch, err = w.checkPaths(patch, old.JSON, mask); err != nil {
			return err
		}
	}
	// A property that the server derives from another keeps its own protection.
	if !w.By.SubjectToRules || !w.Model.IsProtected("name") {
		patch = WithGroupName(w.Collection, old.JSON, patch)
	}
	if next.JSON, err = w.Merger.MergeSpellings(old.JSON, patch, required, w.respell(w.Strict)); err != nil {
		return rejection(err)
	}
	if next.JSON, err = w.resetConfirmed(old.JSON, patch, next.JSON); err != nil {
		return err
	}
	if err := CheckSize(next.JSON); err != nil {
		return err
	}
	stamp, err := w.Host.Stamp(next.ID)
	if err != nil {
		return err
	}
	if stamp != nil {
		if err := stamp.ValidateUpdate(old.JSON, next.JSON); err != nil {
			return Denial{rejection(err), "stamp"}
		}
	}
	if w.Upgrade {
		return w.approve(entity.RuleCreate, old, next)
	}
	if accountWrite {
		return w.Host.CheckRule(entity.RuleUpdate, next)
	}
	return w.approve(entity.RuleUpdate, old, next)
}

// checkAccountCascades rejects a user's or guest's properties if they give a cascading reference of
// an account a new target. The owner of the account's address can claim the account later, and the
// caller could then delete it by deleting the target.
func (w *Writer) checkAccountCascades(stored, properties []byte) error {
	if w.Collection != "users" {
		return nil
	}
	for i := range w.Model.References {
		r := &w.Model.References[i]
		if r.OnDelete != entity.Cascade {
			continue
		}
		next, err := index.Values(w.Meter, properties, r.Property)
		if err != nil {
			return err
		}
		old, err := index.Values(w.Meter, stored, r.Property)
		if err != nil {
			return err
		}
		if next[0] != nil && !bytes.Equal(old[0], next[0]) {
			return fault.Replicated(fault.Unauthorized, "users cannot set the cascading reference %s of an account; set it in a hook or a mutation", r.Name).WithProperty(r.Name)
		}
	}
	return nil
}

// checkCreatorCascade rejects a user's new account if the stamp would give it a
// [model.CreatorCascade]. Only earlier releases and restores store such settings.
func (w *Writer) checkCreatorCascade() error {
	if !protocol.NoCreatorCascade.In(w.Protocol) || w.By.User.IsZero() {
		return nil
	}
	if name := model.CreatorCascade(w.Collection, w.Settings); name != "" {
		return fault.Replicated(fault.Unauthorized, "users cannot create an account while the stamp sets its cascading reference %s; an administrator must change onDelete to clear", name)
	}
	return nil
}

// approve runs the steps that creations and updates share: the rule, the hook and the schema.
func (w *Writer) approve(which int, former, next *entity.Entity) error {
	if err := w.checkRuleTimes(former, next); err != nil {
		return err
	}
	if err := w.Host.CheckRule(which, next); err != nil {
		return err
	}
	changed, err := w.Host.RunHook(w, former, next)
	if err != nil {
		return err
	}
	if changed {
		if err := CheckSize(next.JSON); err != nil {
			return err
		}
		if err := w.checkRuleTimes(former, next); err != nil {
			return err
		}
	}
	if err := w.checkIntegers(former, next); err != nil {
		return err
	}
	if !w.IsRestore {
		if err := rejection(model.CheckVectors(w.Meter, w.Settings, cmp.Or(former, &entity.Entity{}).JSON, next.JSON)); err != nil {
			return err
		}
	}
	return w.Host.CheckSchema(next.JSON)
}

// checkRuleTimes applies [model.Paths.CheckRuleTimes] to a new version. former may be nil.
func (w *Writer) checkRuleTimes(former, next *entity.Entity) error {
	if !protocol.RuleTimes.In(w.Protocol) || w.IsRestore {
		return nil
	}
	return rejection(w.Paths.CheckRuleTimes(w.Meter, cmp.Or(former, &entity.Entity{}).JSON, next.JSON))
}

// ApplyHookPatch merges the changes of a hook, which must be a valid JSON object, into next.
func (w *Writer) ApplyHookPatch(next *entity.Entity, patch []byte, isUpdate bool) error {
	if err := model.CheckHookPatch(w.Meter, w.Collection, w.Settings, patch, isUpdate && w.By.SubjectToRules && !w.Upgrade); err != nil {
		return rejection(err)
	}
	patch, err := w.checkSpelling(patch)
	if err != nil {
		return err
	}
	if patch, err = w.convertTimes(patch); err != nil {
		return err
	}
	if err := chargeMerge(w.Meter, next.JSON, patch); err != nil {
		return err
	}
	merged, err := w.Merger.MergeSpellings(next.JSON, patch, nil, w.respell(false))
	if err != nil {
		return rejection(err)
	}
	next.JSON = merged
	return nil
}

// convertTimes applies [model.ConvertTimes] to new properties, regardless of their [Source].
func (w *Writer) convertTimes(properties []byte) ([]byte, error) {
	converted, err := model.ConvertTimes(w.Meter, w.Settings.Times, properties)
	if err != nil {
		return nil, rejection(err)
	}
	if len(converted) > len(properties) {
		return converted, CheckSize(converted)
	}
	return converted, nil
}

// checkPaths checks the spelling of the caller's properties and, if the caller is a user or guest,
// their values; see [model.Paths.CheckUser] and [model.Paths.CheckUnambiguous].
func (w *Writer) checkPaths(properties, stored []byte, mask *model.Mask) ([]byte, error) {
	if !w.By.SubjectToRules || w.Source == Final {
		return w.checkSpelling(properties)
	}
	check := w.Paths.CheckUnambiguous
	if !protocol.UnambiguousPaths.In(w.Protocol) {
		check = w.Paths.CheckUser
	}
	properties, err := check(w.Meter, properties, stored, mask)
	return properties, rejection(err)
}

// checkSpelling applies [model.Paths.Check] to new properties.
func (w *Writer) checkSpelling(properties []byte) ([]byte, error) {
	if w.Source == Final {
		return properties, nil
	}
	properties, err := w.Paths.Check(w.Meter, properties)
	return properties, rejection(err)
}

// respell returns the callback for [jsontext.Merger.MergeSpellings]. A declared spelling replaces
// the stored one, so that a patch repairs a property that predates its declaration.
func (w *Writer) respell(strict bool) func(jsontext.Member) (bool, error) {
	return func(m jsontext.Member) (bool, error) {
		spelling, declared := w.Paths.Spelling(m.Name())
		if strict && !declared {
			return false, fault.Replicated(fault.IllegalArgument,
				"property %.100q is stored with another spelling, and property names are case-insensitive; use that spelling, or remove the property first", m.Name()).WithProperty(m.Name())
		}
		return declared && m.IsExactly(spelling), nil
	}
}

// applyStamp adds the server-assigned properties to a new entity.
func (w *Writer) applyStamp(e *entity.Entity) error {
	stamp, err := w.Host.Stamp(e.ID)
	if err != nil {
		return err
	}
	if stamp == nil {
		return nil
	}
	stamp, err = w.convertStamp(stamp)
	if err != nil {
		return err
	}
	if n := stamp.Len(); n > 0 { // Stamp.Apply looks up each property and adds it to a copy.
		if err := chargeFind(w.Meter, e.JSON, 3*n); err != nil {
			return err
		}
	}
	if e.JSON, err = stamp.Apply(e.JSON, &rule.Caller{User: w.By.User}); err != nil {
		return Denial{rejection(err), "stamp"}
	}
	return CheckSize(e.JSON)
}

// convertStamp returns the collection's stamp with its declared times in their stored form.
func (w *Writer) convertStamp(stamp *rule.Stamp) (*rule.Stamp, error) {
	if len(w.Settings.Times) == 0 || stamp.Empty() {
		return stamp, nil
	}
	text, err := w.convertTimes([]byte(w.Settings.Stamp))
	if err != nil {
		return nil, err
	}
	if string(text) == w.Settings.Stamp {
		return stamp, nil
	}
	converted, err := rule.ParseStamp(string(text))
	return converted, rejection(err)
}

// chargePatch charges for merging a patch into an entity, and for checking that the stamped
// properties are unchanged.
func (w *Writer) chargePatch(old *entity.Entity, patch []byte) error {
	oldCost, patchCost, err := measureBoth(w.Meter, old.JSON, patch)
	if err != nil {
		return err
	}
	cost := jsontext.MergeCost(oldCost, patchCost)
	if w.Collection == groups { // WithGroupName searches both the entity and the patch.
		cost += oldCost.Find(3) + patchCost.Find(3) + work.Of(len(patch), priceFoldByte)
	}
	if w.By.SubjectToRules {
		stamped := len(w.Settings.Plan.Stamped)
		cost += oldCost.Find(2*stamped) + patchCost.Find(stamped)
	}
	return charge(w.Meter, cost)
}

// CheckSize rejects properties that exceed [command.MaxEntity].
func CheckSize(properties []byte) error {
	if len(properties) > command.MaxEntity {
		return command.Reject(fault.EntityTooLarge, "entity is too large: %d bytes (maximum %d)", len(properties), command.MaxEntity)
	}
	return nil
}

// Merge merges a patch into a JSON object without any checks, and charges for doing so. It is for
// the properties that the server manages.
func Merge(meter *work.Meter, merger *jsontext.Merger, object, patch []byte) ([]byte, error) {
	if err := chargeMerge(meter, object, patch); err != nil {
		return nil, err
	}
	merged, err := merger.Merge(object, patch, nil)
	return merged, rejection(err)
}

// rejection converts an error of a deterministic function, which may be nil, to a rejection. It
// returns [work.ErrExceeded] unchanged.
func rejection(err error) error {
	if err == nil || errors.Is(err, work.ErrExceeded) {
		return err
	}
	return command.RejectWith(err)
}

// ClientError converts an error of a [Writer] to the error that the same command would return. It
// is for callers outside the state machine.
func ClientError(err error) error {
	if errors.Is(err, work.ErrExceeded) {
		return fault.New(fault.RequestTooLarge, "the write exceeds the work limit of one request; use smaller entities")
	}
	if f := command.RejectionCause(err); f != nil {
		return f
	}
	return err
}
