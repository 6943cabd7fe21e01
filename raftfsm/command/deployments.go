package command

import (
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// ErrPaused rejects a write while a build catches up with the writes to its collections, or during
// an [entity.WritePause]. The outcome is not recorded, and the proposer retries.
var ErrPaused = fault.Replicated(fault.Overloaded, "writes are briefly paused for a deployment or a mutation; try again")

// IsPaused reports whether the command was rejected with [ErrPaused].
func (o *Outcome) IsPaused() bool {
	return o.Fault != nil && o.Fault.Code == ErrPaused.Code && o.Fault.Message == ErrPaused.Message
}

// SubmitDeployment applies operations that change an application's settings, functions and site.
// If the stored entities do not yet satisfy the result, it applies none of them, and starts an
// [entity.Build] instead. Outcome.Deployment is 0 for a dry run that needs no build.
// Outcome.Created reports whether the deployment has a build. If it has none, Outcome.Handled is
// that of its Deploy or DeploySite.
//
// A rejection of an operation rejects the command. The command is rejected with Conflict if another
// deployment is pending, unless it needs no build and changes nothing that the other has locked. If
// the pending deployment has the same digest, the command has no effect. A pending dry run is
// canceled instead of causing a conflict.
type SubmitDeployment struct {
	// Ops may contain Deploy, ChangeRecords, DeploySite, RollBackSite and Configure. A ChangeRecords
	// stores the migrations as finished.
	Ops      []Op
	Migrated []string // collections that have pending migrations
	// Empty lists the collections whose changes need no confirmation only because they are empty. If
	// one has entities, the submission or the activation is rejected with ConfirmationRequired.
	Empty []string
	// Remaining describes the settings that the build's task must apply after the activation; but see
	// [entity.Deployment.Incomplete]. The state machine only stores it.
	Remaining []byte
	Digest    entity.ID
	By        string
	DryRun    bool
	// AllowDestructive accepts a schema that unmigrated entities violate.
	AllowDestructive bool
}

func (SubmitDeployment) kind() Kind { return KindSubmitDeployment }

func (o SubmitDeployment) fields(c *codec) Op {
	allowed := []Kind{KindDeploy, KindChangeRecords, KindDeploySite, KindRollBackSite, KindConfigure}
	for i := range record.List(&c.Codec, &o.Ops, 2) {
		c.nestedOp(&o.Ops[i], func(k Kind) bool { return slices.Contains(allowed, k) })
	}
	c.TextList(&o.Migrated, &o.Empty)
	c.Bytes(&o.Remaining)
	c.Fixed(o.Digest[:])
	c.Text(&o.By)
	c.Flags(&o.DryRun, &o.AllowDestructive)
	c.Check(len(o.Ops) <= len(allowed) && len(o.Migrated) <= entity.MaxFunctions)
	return o
}

// AppendSubmission appends the form in which a build stores its command.
func AppendSubmission(dst []byte, op *SubmitDeployment) []byte {
	c := codec{Codec: record.Writer(dst)}
	c.Version(1)
	op.fields(&c)
	return c.Written()
}

// DecodeSubmission is the inverse of [AppendSubmission]. The result aliases b.
func DecodeSubmission(b []byte) (SubmitDeployment, error) {
	c := codec{Codec: record.Reader(b)}
	c.Version(1)
	op := SubmitDeployment{}.fields(&c).(SubmitDeployment)
	if !c.Done() {
		return op, corrupt("command of the pending deployment is malformed")
	}
	return op, nil
}

// BuildStep adds entities to the copy of a collection, and records their violations. It marks an
// entity instead if its revision has changed. The command is rejected with EntityNotFound if the
// build has ended.
type BuildStep struct {
	Deployment uint64
	Collection entity.CollectionID
	// If Scans is set, Items must list all entities that follow After, in ascending order, up to its
	// last element, which need not exist. The step has no effect unless the scan is at After.
	// Otherwise, the step skips the items that are not marked.
	Scans bool
	After entity.Seq
	Items []BuildItem
}

// BuildItem is the result of migrating and validating one revision of an entity.
type BuildItem struct {
	Seq, Rev  entity.Seq
	JSON      []byte // new properties; empty if no migration changes the entity
	Violation string // reason why the result is invalid, or empty
	Tolerable bool   // whether SubmitDeployment.AllowDestructive would waive the violation
}

func (BuildStep) kind() Kind { return KindBuildStep }

func (o BuildStep) fields(c *codec) Op {
	c.Uvarint(&o.Deployment, (*uint64)(&o.After))
	c.Uvarint32((*uint32)(&o.Collection))
	c.Bool(&o.Scans)
	for i := range record.List(&c.Codec, &o.Items, 5) {
		item := &o.Items[i]
		c.Uvarint((*uint64)(&item.Seq), (*uint64)(&item.Rev))
		c.Bytes(&item.JSON)
		c.Text(&item.Violation)
		c.Bool(&item.Tolerable)
	}
	return o
}

func (o BuildStep) items() int { return len(o.Items) }

func (o BuildStep) only(from, to int) Op {
	if from > 0 {
		o.After = o.Items[from-1].Seq
	}
	o.Items = o.Items[from:to]
	return o
}

// ActivateDeployment applies the operations of the pending deployment and switches to its copies,
// provided that they are complete. It instead ends a dry run, or a build that has found violations.
// If collections have come to need a build since the submission, it adds their copies. The proposer
// must read the build to learn the result.
//
// The command is rejected with EntityNotFound if the build has ended, and if an operation is.
type ActivateDeployment struct {
	Deployment uint64
	// Pause pauses the writes to the copied collections if a copy is incomplete; see [ErrPaused].
	Pause bool
	// FirstDue and History replace the time-dependent values of the Deploy and the ChangeRecords.
	FirstDue []int64
	History  ChangeRecords
}

func (ActivateDeployment) kind() Kind { return KindActivateDeployment }

func (o ActivateDeployment) fields(c *codec) Op {
	c.Uvarint(&o.Deployment)
	c.Bool(&o.Pause)
	for i := range record.List(&c.Codec, &o.FirstDue, 1) {
		c.Varint(&o.FirstDue[i])
	}
	o.History = o.History.fields(c).(ChangeRecords)
	return o
}

// EndDeployment ends the pending deployment. Before the activation, it makes the deployment fail
// and deletes the copies. Afterward, it charges users for the growth of their entities, and must be
// repeated until the build no longer exists.
//
// It is rejected with EntityNotFound if the build has ended, and with Conflict if Activated differs
// from [entity.Build.Activated].
type EndDeployment struct {
	Deployment uint64
	Activated  bool
	Error      string // see [entity.Deployment.Error]
}

func (EndDeployment) kind() Kind { return KindEndDeployment }

func (o EndDeployment) fields(c *codec) Op {
	c.Uvarint(&o.Deployment)
	c.Bool(&o.Activated)
	c.Text(&o.Error)
	return o
}
