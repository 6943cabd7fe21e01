package command

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// ImportItem is an entity to be imported with its original ID and timestamps.
type ImportItem struct {
	NewEntity
	Permissions []string // permissions of a user, group or role, in canonical form
	Line        uint64   // line number in the imported file, for error messages
}

// ImportEntities adds entities to one collection. A rejected item does not affect the other items.
// An existing entity with the same ID is left unchanged unless Replace is set. A replaced entity
// receives the item's properties, timestamps, credentials and permissions, but keeps its
// connections and its attached file. Unless Restore is set, each item passes through the write
// sequence as an administrator's input. No triggers are queued.
//
// If Adopt is set, an item also replaces an entity that has the same value for a unique property,
// provided that the entity has no connections or members. This lets an import replace the default
// roles of a new application.
//
// Outcome.Handled is the number of entities added or replaced. Outcome.Errors reports failed items
// with Duplicate, EntityTooLarge, IllegalArgument or, if the ID belongs to another collection,
// UnexpectedEntityType. The results are also recorded in the job identified by Note. The command is
// rejected with IllegalArgument if it has more than [MaxMany] items.
type ImportEntities struct {
	Rules   Rules
	Items   []ImportItem
	Replace bool
	Adopt   bool
	// Hooked specifies that the collection's hook must accept each item. It must not be combined
	// with Restore.
	Hooked bool
	Note   JobNote

	// Restore specifies that the items are stored entities from an export, and not new input. They
	// are exempt from schemas and unique keys.
	//
	// With Replace, an item also takes its ID and its unique values from any other entity. An entity
	// with the ID in another collection is deleted, and a unique value of another entity gets that
	// entity's ID as a suffix. A replaced entity loses the file and the email addresses that the
	// item does not have.
	Restore bool
	// The following fields are used only with Restore. WithFiles reports whether [ImportData] will
	// provide the files that the items describe. WithCredentials reports whether the items list all
	// passwords, linked identities and markers, so that a replaced user loses any others.
	WithFiles, WithCredentials bool
	// Exported is the time of the export. If names are unique per owner, only an entity that was
	// modified later loses its name, because the export may itself contain duplicates.
	Exported int64
}

func (o ImportEntities) kind() Kind {
	if o.Restore {
		return KindRestoreEntities
	}
	return KindImportEntities
}

func (o ImportEntities) fields(c *codec) Op {
	o.Rules.fields(c)
	c.Bool(&o.Replace)
	c.Flags(&o.Adopt, &o.Hooked)
	if o.Restore {
		c.Check(!o.Hooked)
		c.Flags(&o.WithFiles, &o.WithCredentials)
		c.Varint(&o.Exported)
	}
	o.Note.fields(c)
	for i := range record.List(&c.Codec, &o.Items, minEntity+2) {
		item := &o.Items[i]
		item.NewEntity.fields(c)
		c.TextList(&item.Permissions)
		c.Uvarint(&item.Line)
	}
	return o
}

// ImportEdge is an edge to be imported. An existing edge is left unchanged.
type ImportEdge struct {
	Source, Target Ref
	Verb           string
	Line           uint64
	HasSession     bool // whether a new link to a device gets [entity.ImportedSession]
}

// ImportEdges creates edges independently of each other. It does not backfill the feeds of new
// followers; [ImportFeeds] restores those.
//
// Outcome.Handled is the number of the given edges that now exist. Outcome.Errors reports failed
// edges with ServiceResourceNotFound, IllegalArgument, or Conflict if a device has another user.
// The results are also recorded in the job identified by Note. The command is rejected with
// IllegalArgument if it has more than [MaxMany] edges.
type ImportEdges struct {
	Edges []ImportEdge
	Note  JobNote
	// WithSessions must be set if an edge has a session. It makes the operation a [KindImportLinks].
	WithSessions bool
}

func (o ImportEdges) kind() Kind {
	if o.WithSessions {
		return KindImportLinks
	}
	return KindImportEdges
}

func (o ImportEdges) fields(c *codec) Op {
	o.Note.fields(c)
	for i := range record.List(&c.Codec, &o.Edges, 2*minRef+2) {
		e := &o.Edges[i]
		e.Source.fields(c)
		e.Target.fields(c)
		c.Text(&e.Verb)
		c.Uvarint(&e.Line)
		if o.WithSessions {
			c.Bool(&e.HasSession)
		}
	}
	return o
}

// DropMemberships removes the memberships from and to entities, including their team roles, so that
// a restore can replace them. It skips IDs that do not exist, and stops at its work limit. Links to
// devices that belong to a session remain.
// Outcome.Handled is the number of leading IDs that have no memberships left. The command is
// rejected with IllegalArgument if it has more than [MaxMany] IDs.
type DropMemberships struct{ IDs []entity.ID }

func (DropMemberships) kind() Kind { return KindDropMemberships }

func (o DropMemberships) fields(c *codec) Op {
	c.ids(&o.IDs)
	return o
}

// JobNote reports how far an import job has progressed through one of its input files.
type JobNote struct {
	Job      entity.ID // ID of the job; if zero, no progress is recorded
	File     uint32
	Position uint64 // number of bytes read from the file
	Lines    uint64 // number of lines read from the file
	// Rejected lists the items that the proposer rejected before it proposed the command.
	Rejected []entity.JobError
}

func (n *JobNote) fields(c *codec) {
	present := !n.Job.IsZero()
	c.Bool(&present)
	if !present {
		return
	}
	c.Fixed(n.Job[:])
	c.Check(!n.Job.IsZero())
	c.Uvarint32(&n.File)
	c.Uvarint(&n.Position, &n.Lines)
	for i := range record.List(&c.Codec, &n.Rejected, 1) {
		c.Nested(func() { n.Rejected[i].Fields(&c.Codec) })
	}
}

// NoteJob records a job's progress without importing anything. It has no effect if the job has been
// removed.
type NoteJob struct{ Note JobNote }

func (NoteJob) kind() Kind { return KindNoteJob }

func (o NoteJob) fields(c *codec) Op {
	o.Note.fields(c)
	return o
}

// PutJob atomically creates or updates an import or export job, at most [MaxMany] of its files, and
// the task that runs the job. The statistics of existing files are preserved unless Recount is set.
// The job's timestamps are taken from the command. If DeriveState is set, PutJob only updates the
// state of an existing job, which becomes FINISHED or FAILED once all of its files are complete.
//
// In addition to IllegalArgument and the errors of [PutTask], it is rejected with TooManyRequests
// if the application already has [entity.MaxJobs] jobs, and with KeyReused if Task is set and the
// job already exists.
type PutJob struct {
	Job         entity.Job
	Files       []entity.JobFile
	Recount     bool
	DeriveState bool
	Task        *NewTask // task that runs the job, or nil
}

func (PutJob) kind() Kind { return KindPutJob }

func (o PutJob) fields(c *codec) Op {
	c.Nested(func() { o.Job.Fields(&c.Codec) })
	for i := range record.List(&c.Codec, &o.Files, 1) {
		c.Nested(func() { o.Files[i].Fields(&c.Codec) })
	}
	c.Bool(&o.Recount, &o.DeriveState)
	if t := record.Optional(&c.Codec, &o.Task); t != nil {
		t.fields(c)
	}
	return o
}

// DropJobs removes completed jobs and the records of their files. It skips jobs that are still
// running.
type DropJobs struct{ Jobs []entity.ID }

func (DropJobs) kind() Kind { return KindDropJobs }

func (o DropJobs) fields(c *codec) Op {
	c.ids(&o.Jobs)
	return o
}
