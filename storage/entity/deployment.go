package entity

import (
	"encoding/binary"
	"slices"

	"github.com/trellisdb/trellis/storage/record"
)

// Limits on deployments. They are part of the replication protocol.
const (
	MaxDeployments   = 20   // number of deployments that an application remembers
	MaxViolations    = 10   // number of violations that a deployment lists
	MaxViolationText = 1000 // length of an error or a reason, in bytes
	// PauseMillis is the time for which a build can hold back writes in order to catch up with them.
	PauseMillis = 1000
)

// TaskDeploy is the kind of the task that runs a [Build].
const TaskDeploy = "deploy"

// DeployTask returns the ID of the [TaskDeploy] task of a deployment.
func DeployTask(app AppID, deployment uint64) ID {
	return HashID([]byte(TaskDeploy), binary.BigEndian.AppendUint32(nil, uint32(app)), binary.BigEndian.AppendUint64(nil, deployment))
}

// DeploymentState is the state of a [Deployment].
type DeploymentState byte

// Deployment states. The values are stored.
const (
	DeploymentBuilding DeploymentState = 1 + iota
	DeploymentActive
	DeploymentFailed
	DeploymentPassed // a dry run has found no violation
)

// String returns the name of the state in the REST API.
func (s DeploymentState) String() string {
	return [...]string{"", "building", "active", "failed", "passed"}[s]
}

// Deployment records one change of an application's settings, functions or site.
type Deployment struct {
	ID     uint64 // consecutive within the application, starting at 1
	State  DeploymentState
	DryRun bool
	// Incomplete reports that the proposer must apply the settings outside the application's
	// partition, because another deployment was occupying the task.
	Incomplete        bool
	By                string
	Created, Finished int64    // in Unix milliseconds
	Collections       []string // collections whose settings or entities it changes
	Bundle, Release   uint64   // numbers of the activated functions and site release, or 0

	Scanned, Total uint64 // progress of the build, in entities
	// Error is the cause of a failure. In an active deployment, it names a setting outside the
	// application's partition that could not be applied.
	Error      string
	Violations uint64
	Tolerable  uint64      // violations that a confirmation would waive
	Examples   []Violation // the first violations
}

// Violation describes an entity that does not satisfy the settings of a deployment.
type Violation struct {
	Collection string
	Entity     ID
	Reason     string
}

// Fields implements [record.Record].
func (d *Deployment) Fields(c *record.Codec) {
	c.Version(1)
	c.Byte((*byte)(&d.State))
	c.Check(d.State >= DeploymentBuilding && d.State <= DeploymentPassed)
	c.Flags(&d.DryRun, &d.Incomplete)
	c.Uvarint(&d.ID, &d.Bundle, &d.Release, &d.Scanned, &d.Total, &d.Violations, &d.Tolerable)
	c.Varint(&d.Created, &d.Finished)
	c.Text(&d.By, &d.Error)
	c.TextList(&d.Collections)
	for i := range record.List(c, &d.Examples, len(ID{})) {
		v := &d.Examples[i]
		c.Fixed(v.Entity[:])
		c.Text(&v.Collection, &v.Reason)
	}
}

// Parts is a set of the parts of an application that a deployment changes, apart from collections.
type Parts byte

// The parts of an application. The values are stored.
const (
	PartApplication Parts = 1 << iota // access mode, roles, teams and other application-wide settings
	PartFunctions
	PartSite
)

// Build is the state of an application's pending deployment. The zero value means that there is
// none.
type Build struct {
	Deployment

	Digest ID // identifies the content of the deployment
	// Parts and Locked, a sorted list of collections, are what no other deployment may change.
	Parts  Parts
	Locked []string
	Copies []Copy
	// PausedAt is the time of the last command that has paused the writes to the copied collections,
	// in Unix milliseconds.
	PausedAt int64
	// Activated reports that clients see the deployment, and that only its cleanup remains.
	Activated bool
	// Growth and CompositeGrowth are the bytes by which activation will increase the application's
	// usage and its composite indexes.
	Growth, CompositeGrowth int64
}

// Copy describes the build of one collection.
//
// A scan passes over the entities up to Last. A write to an entity that is not ahead of the scan
// removes the entity from the copy and marks it. The copy therefore contains only results of
// current entities, and is complete when the scan has finished and no marks remain.
type Copy struct {
	Collection string
	ID         CollectionID
	Storage    StorageID // the collection's unused storage; 0 if entities are only validated
	Migrates   bool
	Validates  bool // whether unchanged entities that are valid must stay valid under a new schema
	Cursor     Seq  // last sequence number that the scan has passed
	Last       Seq
	Changed    uint64   // number of entities in the copy that a migration has changed
	Fixed      []string // case-folded properties that a migration must not change
	Targets    []string // collections that the references of the copy target
}

// IsAhead reports whether the scan has yet to reach a sequence number.
func (c *Copy) IsAhead(seq Seq) bool { return seq > c.Cursor && seq <= c.Last }

// IsScanned reports whether the scan has finished.
func (c *Copy) IsScanned() bool { return c.Cursor == c.Last }

// Copy returns the build of a collection, or nil if there is none.
func (b *Build) Copy(id CollectionID) *Copy {
	for i := range b.Copies {
		if b.Copies[i].ID == id {
			return &b.Copies[i]
		}
	}
	return nil
}

// HasStorage reports whether a storage holds one of the build's copies.
func (b *Build) HasStorage(s StorageID) bool {
	return s != 0 && slices.ContainsFunc(b.Copies, func(c Copy) bool { return c.Storage == s })
}

// IsPaused reports whether writes are paused at the given time. The pause also covers the time
// before it, because the clocks of the proposers differ.
func (b *Build) IsPaused(now int64) bool {
	return now > b.PausedAt-PauseMillis && now < b.PausedAt+PauseMillis
}

// Fields implements [record.Record].
func (b *Build) Fields(c *record.Codec) {
	b.Deployment.Fields(c)
	c.Fixed(b.Digest[:])
	c.Byte((*byte)(&b.Parts))
	c.Flags(&b.Activated)
	c.Varint(&b.PausedAt, &b.Growth, &b.CompositeGrowth)
	c.TextList(&b.Locked)
	for i := range record.List(c, &b.Copies, 9) {
		cp := &b.Copies[i]
		c.Text(&cp.Collection)
		c.Uvarint32((*uint32)(&cp.ID), (*uint32)(&cp.Storage))
		c.Flags(&cp.Migrates, &cp.Validates)
		c.Uvarint((*uint64)(&cp.Cursor), (*uint64)(&cp.Last), &cp.Changed)
		c.TextList(&cp.Fixed, &cp.Targets)
	}
}

// StaleCopy describes the version from which an entity was stored in a deployment's [Copy], after
// the entity has changed. Removing the stored version must reverse what the build has counted for
// it.
type StaleCopy struct {
	Rev     Seq
	Usage   int64 // see [Entity.Usage]
	Creator ID    // user who is charged for the entity, or zero
}

// Fields encodes or decodes the record: a version byte, the revision, the usage and the creator.
func (s *StaleCopy) Fields(c *record.Codec) {
	c.Version(1)
	c.Uvarint((*uint64)(&s.Rev))
	c.Varint(&s.Usage)
	c.Fixed(s.Creator[:])
}
