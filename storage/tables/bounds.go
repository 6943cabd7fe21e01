package tables

import (
	"strings"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
)

// Allowance identifies a limit, in bytes per application, on data that a storage quota does not
// count. The values are stored.
type Allowance byte

// Allowances. Each comment describes what happens at the limit.
const (
	OutcomeBytes     Allowance = 1 + iota // The older half is deleted.
	IdempotencyBytes                      // The oldest records of the busiest caller are deleted.
	JournalBytes                          // The largest journals lose their older entries.
	CallBytes                             // New calls are rejected, and failed calls are deleted.
	TokenBytes                            // Each account keeps only its newest further tokens.
	PermissionBytes                       // New permissions and team invitations are rejected.
	CounterBytes                          // New buckets are rejected.
	NameBytes                             // Names beyond those that are free are rejected.
	FeedBytes                             // Posts and follows that add entries are rejected.
	SettingsBytes                         // Larger settings of collections are rejected.
	JobBytes                              // Imports and exports that add records or files are rejected.
	DeliveryBytes                         // New push deliveries are rejected.
	TaskBytes                             // New tasks are rejected, unless they clean up.
	StatisticsBytes                       // Built-in counters record days, and then only totals.
	AccountBytes                          // Sign-ups and further ways to sign in are rejected.
	ModelBytes                            // New sequence counters, teams and team roles are rejected.
	CompositeBytes                        // Writes that add entries beyond those that are free are rejected.
	EmailBytes                            // Failed emails are deleted. If there are none, new emails are rejected.

	LastAllowance = EmailBytes
)

// minWorkspace is the minimum size, in bytes, of the allowances for the server's own work.
const minWorkspace = 16 << 20

var allowances = [...]struct {
	name     string
	min, max uint64
	factor   int64 // multiple of the quota; 0 means 1
	rejects  bool
}{
	OutcomeBytes:     {name: "outcomes", max: 64 << 20},
	IdempotencyBytes: {name: "idempotency", max: 1 << 30},
	JournalBytes:     {name: "journals", max: entity.MaxQuota},
	CallBytes:        {name: "calls", max: entity.MaxCallBytes},
	TokenBytes:       {name: "tokens", max: entity.MaxQuota},
	PermissionBytes:  {name: "permissions", max: entity.MaxQuota, rejects: true},
	CounterBytes:     {name: "counters", max: entity.MaxQuota, rejects: true},
	NameBytes:        {name: "names", max: entity.MaxQuota, rejects: true},
	FeedBytes:        {name: "feeds", max: entity.MaxQuota, rejects: true},
	SettingsBytes:    {name: "settings", max: entity.MaxQuota, rejects: true},
	JobBytes:         {name: "jobs", min: minWorkspace, max: entity.MaxQuota, rejects: true},
	DeliveryBytes:    {name: "deliveries", min: minWorkspace, max: entity.MaxQuota, rejects: true},
	TaskBytes:        {name: "tasks", min: minWorkspace, max: entity.MaxQuota},
	StatisticsBytes:  {name: "statistics", min: minWorkspace, max: entity.MaxQuota},
	AccountBytes:     {name: "accounts", factor: 8, max: entity.MaxQuota, rejects: true},
	ModelBytes:       {name: "model", factor: 4, max: entity.MaxQuota, rejects: true},
	CompositeBytes:   {name: "composites", factor: 4, max: entity.MaxQuota, rejects: true},
	EmailBytes:       {name: "emails", min: minWorkspace, max: entity.MaxQuota},
}

// String returns the name of the allowance in responses and stored error messages.
func (a Allowance) String() string { return allowances[a].name }

// Limit returns the size of the allowance under a storage quota, which is 0 if there is none.
func (a Allowance) Limit(quota int64) uint64 {
	return max(allowances[a].min, entity.ScaleLimit(allowances[a].max, quota*max(allowances[a].factor, 1)))
}

// Rejects reports whether any command that grows the data beyond its limit is rejected.
func (a Allowance) Rejects() bool { return allowances[a].rejects }

// JournalSize is an upper bound on the bytes that were written to a change journal under a quota
// and are still stored. The entries form two generations.
type JournalSize struct {
	Start        uint64 // log index at which the newer generation starts
	Older, Newer uint64
}

// Fields encodes or decodes the size: a version byte, and Start, Older and Newer (uvarints).
func (s *JournalSize) Fields(c *record.Codec) {
	c.Version(1)
	c.Uvarint(&s.Start)
	c.Uvarint(&s.Older)
	c.Uvarint(&s.Newer)
}

// BoundClass specifies what limits the total size of a kind of key.
type BoundClass byte

// Classes of bounds.
const (
	Counted      BoundClass = 1 + iota // The storage quota counts the data.
	Proportional                       // The data belongs to counted or limited data.
	Limited                            // The data is charged to an [Allowance].
	Capped                             // The number and size of the records have fixed limits.
	Operational                        // The data describes the cluster or its tenants.
)

// Bound declares the bound of some kinds of key.
type Bound struct {
	// Prefixes lists the starts of the keys after the application, separated by spaces.
	Prefixes  string
	Class     BoundClass
	Allowance Allowance // set if Class is Limited
	// Measured reports whether the state machine charges each write of such a key to the allowance,
	// so that handlers need not do so.
	Measured bool
	scope    scope
}

// bounds declares the bound of every kind of key. The rows with Measured are part of the
// replication protocol. TestEveryKindHasBound fails for a kind or a table without a row.
var bounds = []Bound{
	// Entities, connections and files. The files of imports and exports are charged to JobBytes.
	{scope: appScope, Prefixes: "E D b B", Class: Counted},
	// Index entries, which are computed from their entity. A kind that handlers write or delete
	// individually must be measured instead, because one of them may forget the deletion.
	{scope: appScope, Prefixes: "W U I T Z G P O K", Class: Proportional},
	// Edges, which are written and deleted together with their connection.
	{scope: appScope, Prefixes: "C c V yd", Class: Proportional},
	// The records of quotas and allowances, per entity, connection or file.
	{scope: appScope, Prefixes: "vu vr vw vc ve vt vs", Class: Proportional},
	// Resumable uploads, of which each caller has a limited number. Their metadata is counted.
	{scope: appScope, Prefixes: "yu ye yc yp", Class: Proportional},
	// Counts, per name of a collection or property.
	{scope: appScope, Prefixes: "M p vj Yw", Class: Proportional},
	// The state of a build, per collection, entity or user.
	{scope: appScope, Prefixes: "zs zp zm zo zt zu", Class: Proportional},

	{scope: appScope, Prefixes: "a\x03 a\x04", Class: Limited, Allowance: OutcomeBytes},
	{scope: appScope, Prefixes: "a\x00 a\x01 a\x02", Class: Limited, Allowance: IdempotencyBytes},
	{scope: appScope, Prefixes: "j", Class: Limited, Allowance: JournalBytes},
	{scope: appScope, Prefixes: "ui uq", Class: Limited, Allowance: CallBytes, Measured: true},
	{scope: appScope, Prefixes: "A m", Class: Limited, Allowance: TokenBytes, Measured: true},
	{scope: appScope, Prefixes: "g Yi Ye", Class: Limited, Allowance: PermissionBytes, Measured: true},
	{scope: appScope, Prefixes: "F f", Class: Limited, Allowance: FeedBytes, Measured: true},
	{scope: appScope, Prefixes: "J", Class: Limited, Allowance: JobBytes, Measured: true},
	// Named records without an owner are not charged, because sign-ins need them. They expire.
	{scope: appScope, Prefixes: "S l i h", Class: Limited, Allowance: AccountBytes, Measured: true},
	{scope: appScope, Prefixes: "Yd Ys Yq Yt Yr Yl", Class: Limited, Allowance: ModelBytes, Measured: true},
	{scope: appScope, Prefixes: "X", Class: Limited, Allowance: CompositeBytes},
	// The buckets that the server adds to built-in counters are charged to StatisticsBytes.
	{scope: appScope, Prefixes: "N n", Class: Limited, Allowance: CounterBytes},
	{scope: appScope, Prefixes: "d", Class: Limited, Allowance: NameBytes},
	{scope: appScope, Prefixes: "s", Class: Limited, Allowance: SettingsBytes},
	{scope: appScope, Prefixes: "q Q yt", Class: Limited, Allowance: DeliveryBytes},
	// The tasks that send emails are charged to EmailBytes.
	{scope: partitionScope, Prefixes: "t q", Class: Limited, Allowance: TaskBytes},

	// Single records, recent deployments, and the functions with their schedules and secrets.
	{scope: appScope, Prefixes: "e r w Ya va vb vl zn zg zd zb zc zr ud um uc us uw uz ur S" + zeroID + "\x00", Class: Capped},

	// The deduplication window.
	{scope: partitionScope, Prefixes: "D", Class: Capped},
	// Journal headers, per collection.
	{scope: partitionScope, Prefixes: "j", Class: Proportional},
	{scope: partitionScope, Prefixes: "a g z", Class: Operational},
	{scope: systemScope, Prefixes: "c n v r y m k p V M N O P", Class: Operational},
	// The audit log and API keys.
	{scope: registryScope, Prefixes: "H o t k", Class: Capped},
	{scope: registryScope, Prefixes: "L R x", Class: Operational},
}

// MeasuredSize returns the number of bytes that a record of a measured kind is charged.
func MeasuredSize(key, value []byte) int64 {
	if keys.KindOf(key) == Records.Schema.prefix[0] {
		if _, r, err := Decode(Records.In(0), key, value); err == nil && r.Owner.IsZero() {
			return 0
		}
	}
	return int64(len(key) + len(value))
}

type boundPrefix struct {
	prefix string
	bound  *Bound
}

// boundsByKind indexes bounds by the first byte of each prefix.
var boundsByKind = func() (index [256][]boundPrefix) {
	for i := range bounds {
		for prefix := range strings.SplitSeq(bounds[i].Prefixes, " ") {
			index[prefix[0]] = append(index[prefix[0]], boundPrefix{prefix, &bounds[i]})
		}
	}
	return index
}()

// BoundOf returns the bound of a stored key, or nil if none is declared. If several rows match, the
// last one applies.
func BoundOf(key []byte) (found *Bound) {
	p, _ := keys.PartitionOf(key)
	app, _ := keys.AppOf(key)
	for _, b := range boundsByKind[keys.KindOf(key)] {
		rest := key[keys.AppPrefixLen:]
		if len(rest) >= len(b.prefix) && string(rest[:len(b.prefix)]) == b.prefix && b.bound.scope.includes(p, app) {
			found = b.bound
		}
	}
	return found
}
