// Package tables declares the small record types of the state DB, and provides typed access to
// them. One declaration defines a type's keys and values:
//
//	var Blobs = perApp(table[entity.ID, entity.Blob]("b", "blob"))
//
//	blob, found, err := tables.Blobs.In(app).Get(view, id)
//
// A [Row] holds one record, a [Table] maps keys to records, and [Groups] holds one table per group,
// such as the sessions of each account. A stored key consists of the partition, the application,
// the declared prefix, the group and the key. docs/format/state.md documents the resulting bytes.
// Entities, indexes, edges and counters have their own encodings in package keys.
//
// Each method makes exactly one call of the reader or writer that it is given, because the state
// machine charges for these calls. The package is deterministic and safe for concurrent use.
package tables

import "github.com/trellisdb/trellis/storage/entity"

// Cluster configuration.
var (
	// Cluster holds the identity of the cluster.
	Cluster = system(row[entity.Cluster]("c", "cluster"))
	// NextApp holds the next application ID to assign.
	NextApp = system(row[uint64]("n", "application counter"))
	// Protocol holds the newest protocol version that the cluster may use.
	Protocol = system(row[uint32]("v", "protocol version"))
	// Replication holds the number of replicas per application partition, if the operator has set it.
	Replication = system(row[uint32]("r", "replication factor"))
	// Paused exists while a restored cluster has not been resumed.
	Paused = system(row[struct{}]("y", "pause"))
	// Members holds the cluster's members, including removed ones.
	Members = system(keyedTable("m", "member", func(m *entity.Member) entity.NodeID { return m.ID }))
	// NodeNames maps a node name to the latest member with that name.
	NodeNames = system(table[string, entity.NodeID]("k", "node name"))
	// Placements holds the replica placement of each partition.
	Placements = system(keyedTable("p", "placement", func(p *entity.Placement) entity.Partition { return p.Partition }))
	// PendingPartitions lists the added partitions that are not ready for new applications yet.
	PendingPartitions = system(table[entity.Partition, struct{}]("P", "pending partition"))
	// DedicatedPartitions maps a partition to the ID of the application for which it was added.
	DedicatedPartitions = system(table[entity.Partition, uint32]("O", "dedicated partition"))
	// Verifications holds the result of the last comparison of each partition's replicas.
	Verifications = system(keyedTable("V", "verification", func(v *entity.Verification) entity.Partition { return v.Partition }))
	// Moves holds the running and the most recent moves of applications.
	Moves = system(keyedTable("M", "move", func(m *entity.Move) uint32 { return m.ID }))
	// LastAttempt holds the highest [entity.Move.Attempt] so far.
	LastAttempt = system(row[uint32]("N", "attempt counter"))
)

// Partition metadata. A table with the data of applications must be part of storage.MovingSpans.
var (
	// Residences describes the partition's copies of the applications that have been part of a move.
	Residences = perPartition(table[entity.AppID, entity.Residence]("z", "residence"))
	// Tasks holds the background tasks. Completed tasks are deleted.
	Tasks = perPartition(keyedTable("t", "task", func(t *entity.Task) entity.ID { return t.ID }))
	// Purged lists the purged applications, for which no more data may be written.
	Purged = perPartition(table[entity.AppID, struct{}]("g", "tombstone"))
	// Journals holds the header of each collection's change journal.
	Journals = perPartition(groups[entity.AppID, entity.CollectionID, entity.Journal]("j", "journal header"))
)

// Links is a relation between entities of the registry, grouped by source and keyed by target. The
// values are empty, except in [OrgInvitees].
type Links = Groups[entity.ID, entity.ID, string]

func links(prefix string) Links {
	return registry(groups[entity.ID, entity.ID, string](prefix, "registry link"))
}

// Organizations, administrators and applications.
var (
	// OrgAdmins links an organization to its administrators.
	OrgAdmins = links("L\x01")
	// AdminOrgs is the reverse of [OrgAdmins].
	AdminOrgs = links("L\x02")
	// OrgApps links an organization to its applications.
	OrgApps = links("L\x03")
	// OrgDeletedApps links an organization to its deleted applications.
	OrgDeletedApps = links("L\x04")
	// OrgInvitees links an organization to the administrators and email addresses that it has
	// invited. The value is the invitee's name as it was given in the invitation.
	OrgInvitees = links("L\x05")
	// InviteeOrgs is the reverse of [OrgInvitees].
	InviteeOrgs = links("L\x06")
	// Routes holds the partition and UUID of each application.
	Routes = registry(table[entity.AppID, Route]("R", "route"))
	// APIKeys holds the API keys of each organization and application, by key ID.
	APIKeys = registry(groups[entity.ID, entity.ID, entity.APIKey]("k", "API key"))
)

// The audit log. Events are identified by their sequence numbers.
var (
	// AuditHead holds the range of the sequence numbers in use.
	AuditHead = registry(row[entity.AuditHead]("t", "audit head"))
	// AuditEvents holds the events.
	AuditEvents = registry(table[uint64, entity.AuditEvent]("H", "audit event"))
	// AuditPools holds the header of each pool.
	AuditPools = registry(table[AuditPool, entity.AuditPoolHead]("t", "audit pool"))
	// AuditIndex lists the events of each pool.
	AuditIndex = registry(groups[AuditPool, uint64, struct{}]("o", "audit index"))
	// AuditLatest maps an [entity.AuditEvent.Fingerprint] to the pool's latest event that has it.
	AuditLatest = registry(groups[AuditPool, [16]byte, entity.Seq]("t", "audit fingerprint"))
)

// Authentication and permissions.
var (
	// Credentials holds each owner's password hashes and secrets, by credential kind.
	Credentials = perApp(groups[entity.ID, byte, entity.Credential]("S", "credential"))
	// Tokens holds the record of each token, by the SHA-256 hash of the token.
	Tokens = perApp(table[[32]byte, entity.Token]("A", "token"))
	// Sessions holds each account's sessions, which may have expired or been revoked, by session ID.
	Sessions = perApp(groups[entity.ID, entity.ID, entity.Session]("m", "session"))
	// SessionEpochs holds the session epoch of each account, unless it is 0.
	SessionEpochs = perApp(table[entity.ID, entity.SessionEpoch]("l", "session epoch"))
	// SessionDevices lists each user's links to devices whose session has not been revoked. It needs
	// protocol 16.
	SessionDevices = perApp(groups[entity.ID, entity.SessionDevice, struct{}]("yd", "session device"))
	// Grants lists the permissions of each user, group and role, in canonical form.
	Grants = perApp(groups[entity.ID, string, struct{}]("g", "permission"))
)

// Named records, in which features store their state without a table of their own.
var (
	// Records holds the named records, including expired ones that have not been deleted yet.
	Records = perApp(table[string, entity.NamedRecord]("h", "named"))
	// OwnedRecords lists the names of each owner's records.
	OwnedRecords = perApp(groups[entity.ID, string, struct{}]("i", "owner index"))
)

// Data modeling and teams.
var (
	// CollectionDefaults holds the initial settings for new collections.
	CollectionDefaults = perApp(row[entity.CollectionDefaults]("r", "collection defaults"))
	// AppModel holds the application's data modeling settings.
	AppModel = perApp(row[entity.AppModel]("Ya", "data model"))
	// Switched lists the collections that do not use their [entity.CollectionID.FirstStorage].
	Switched = perApp(table[entity.CollectionID, struct{}]("Yw", "switched collection"))
	// Duplicates lists, for each unique key, the hashes that several entities have.
	Duplicates = perApp(groups[Constraint, [32]byte, struct{}]("Yd", "duplicate"))
	// Sequences holds the last number of each sequence, by the UUID of the counter's target. The UUID
	// is zero for a collection-wide counter.
	Sequences = perApp(groups[Constraint, entity.ID, entity.Counter]("Ys", "sequence"))
	// Cascades is the queue of deleted entities whose dependents must be deleted or cleared.
	Cascades = perApp(groups[entity.CollectionID, entity.ID, entity.CascadePosition]("Yq", "cascade"))
	// Teams holds the number of admins of each group that is a team.
	Teams = perApp(table[entity.ID, entity.Counter]("Yt", "team"))
	// TeamRoles holds each user's roles, by team. It omits the role [entity.TeamMember].
	TeamRoles = perApp(groups[entity.End, entity.End, entity.TeamRole]("Yr", "team role"))
	// Invitations holds each team's invitations.
	Invitations = perApp(groups[entity.ID, entity.AddressHash, entity.Invitation]("Yi", "invitation"))
	// ReceivedInvitations maps the UUIDs of each address's invitations to the UUIDs of their teams.
	ReceivedInvitations = perApp(groups[entity.AddressHash, entity.ID, entity.ID]("Ye", "address index"))
	// SentInvitations tracks the recent invitations of each user.
	SentInvitations = perApp(table[entity.ID, entity.SentInvitations]("Yl", "sent invitations"))
)

// Deployments.
var (
	// LastDeployment holds the ID of the most recent deployment.
	LastDeployment = perApp(row[uint64]("zn", "deployment counter"))
	// RoleRevision counts the commands with which administrators have changed roles or the access mode
	// outside a deployment. It needs protocol 14.
	RoleRevision = perApp(row[uint64]("zg", "role revision"))
	// Deployments holds the most recent deployments, except for the pending one.
	Deployments = perApp(keyedTable("zd", "deployment", func(d *entity.Deployment) uint64 { return d.ID }))
	// Build holds the pending deployment, if there is one. The remaining tables belong to it.
	Build = perApp(row[entity.Build]("zb", "build"))
	// BuildCommand holds the encoded command that submitted the deployment.
	BuildCommand = perApp(row[[]byte]("zc", "build command"))
	// CopySettings holds the settings that each copied collection will have.
	CopySettings = perApp(table[entity.CollectionID, entity.Settings]("zs", "copy settings"))
	// CopyPartial holds the number of partially indexed entities in each copy.
	CopyPartial = perApp(table[entity.CollectionID, uint64]("zp", "copy counter"))
	// Marks lists the entities that must be copied again.
	Marks = perApp(groups[entity.CollectionID, entity.Seq, struct{}]("zm", "mark"))
	// StaleCopies lists the entities whose outdated version is still in a copy. It needs protocol 14.
	StaleCopies = perApp(table[entity.End, entity.StaleCopy]("zo", "stale copy"))
	// MissingTargets lists the deleted entities to which a reference of a copy may still point.
	MissingTargets = perApp(groups[Constraint, entity.ID, struct{}]("zt", "missing target"))
	// UserGrowth holds the bytes that the migrations add to each user's usage.
	UserGrowth = perApp(table[entity.ID, int64]("zu", "user growth"))
)

// Server functions.
var (
	// Bundle holds the header of the functions, if the application has ever had any.
	Bundle = perApp(row[entity.Bundle]("ud", "bundle"))
	// WritePause holds the most recent pause that a mutation has started.
	WritePause = perApp(row[entity.WritePause]("uw", "write pause"))
	// Manifest describes the deployed functions.
	Manifest = perApp(row[entity.Manifest]("um", "manifest"))
	// Code holds the source text of the deployed bundle.
	Code = perApp(row[[]byte]("uc", "code"))
	// SourceMap holds the source map of the deployed bundle.
	SourceMap = perApp(row[[]byte]("us", "source map"))
	// CallQueue holds the totals of [Calls].
	CallQueue = perApp(row[entity.CallQueue]("uz", "call queue"))
	// Calls holds the queued and failed calls.
	Calls = perApp(keyedTable("ui", "call", func(c *entity.Call) entity.ID { return c.ID }))
	// CallOrder lists the calls in each state, earliest first.
	CallOrder = perApp(groups[entity.CallState, entity.CallPosition, struct{}]("uq", "call order"))
	// Schedules holds the state of each cron schedule, by function name.
	Schedules = perApp(table[string, entity.Schedule]("ur", "schedule"))
	// Secrets holds the function secrets by name, each sealed for its [entity.SecretIdentity]. They
	// are stored in the range of [Credentials], under the zero owner and kind, so that one scan finds
	// both.
	Secrets = perApp(table[string, []byte]("S"+zeroID+"\x00", "function secret"))
)

// Files and static sites.
var (
	// Blobs holds the metadata of each blob.
	Blobs = perApp(table[entity.ID, entity.Blob]("b", "blob"))
	// Site holds the application's static site, if one was ever deployed.
	Site = perApp(row[entity.Site]("w", "site"))
	// StagedRelease holds the most recently uploaded release, unless it has been activated.
	StagedRelease = perApp(row[entity.SiteRelease]("zr", "staged release"))
	// SiteHosts holds the approved and revoked host names of all sites.
	SiteHosts = registry(table[string, entity.SiteHost]("x", "host name"))
	// SiteHostsHead summarizes [SiteHosts].
	SiteHostsHead = registry(row[entity.SiteHostsHead]("x", "host name summary"))
)

// Resumable uploads. They need protocol 14.
var (
	// Uploads holds the uploads until they expire, including finished ones.
	Uploads = perApp(table[entity.ID, entity.Upload]("yu", "upload"))
	// UploadOrder lists the uploads in the order of their expiry.
	UploadOrder = perApp(table[entity.UploadPosition, struct{}]("ye", "upload expiry"))
	// ClientUploads holds the state of the uploads of each [entity.Upload.Client].
	ClientUploads = perApp(groups[entity.ID, entity.UploadPosition, byte]("yc", "client upload"))
	// UploadParts holds the ETags of the parts of each unfinished upload, which are numbered from 1.
	UploadParts = perApp(groups[entity.ID, uint32, string]("yp", "upload part"))
)

// Storage quotas.
var (
	// Usage holds the application's quotas and usage. It exists once counting has been enabled.
	Usage = perApp(row[entity.Usage]("va", "usage"))
	// UserUsage holds the number of bytes that count against each user's quota.
	UserUsage = perApp(table[entity.ID, int64]("vu", "user usage"))
	// Reservations holds the number of bytes reserved for each upload in progress, by blob ID.
	Reservations = perApp(table[entity.ID, int64]("vr", "reservation"))
	// UserReservations holds the reservations that count against a user. It needs protocol 14.
	UserReservations = perApp(table[entity.ID, entity.UserReservation]("vw", "user reservation"))
	// Creators maps an entity to the user who created it.
	Creators = perApp(table[entity.End, entity.ID]("vc", "creator"))
	// ConnectionCreators maps the number of an edge to the user who created the connection. It needs
	// protocol 14.
	ConnectionCreators = perApp(table[entity.Seq, entity.ID]("ve", "connection creator"))
	// AllowanceUsage holds the bytes that are charged to each [Allowance] while there is a quota.
	AllowanceUsage = perApp(table[byte, int64]("vb", "allowance usage"))
	// Shares holds, for each resource, the amount that each user has taken above its limit.
	Shares = perApp(groups[byte, entity.ID, int64]("vs", "share"))
	// CollectionListSize holds the size of the list of collections, once there are enough of them
	// to reach [entity.MaxCollectionListBytes].
	CollectionListSize = perApp(row[int64]("vl", "collection list size"))
	// JournalSizes holds the size of each change journal that was written under a quota.
	JournalSizes = perApp(table[entity.CollectionID, JournalSize]("vj", "journal size"))
	// ExtraTokens holds each account's tokens beyond [TokenBytes], by purpose.
	ExtraTokens = perApp(groups[entity.ID, byte, entity.ExtraTokens]("vt", "extra tokens"))
)

// Import and export jobs. The range of a job's files also contains the job and its errors.
var (
	// JobCount holds the number of jobs. It has the key of a job with the zero ID.
	JobCount = perApp(row[uint64]("J"+zeroID, "job count"))
	// Jobs holds the jobs.
	Jobs = perApp(keyedTable("J", "job", func(j *entity.Job) entity.ID { return j.ID }))
	// JobFiles holds each job's files, by number.
	JobFiles = perApp(groups[entity.ID, uint32, entity.JobFile]("J", "job file"))
	// JobErrors holds each file's errors, which are numbered from 0.
	JobErrors = perApp(groups[JobFile, uint32, entity.JobError]("J", "job error"))
)

// Push notifications. The range of a notification's deliveries also contains its statistics.
var (
	// DeliveryStats holds the statistics of each notification that has had deliveries.
	DeliveryStats = perApp(table[entity.Seq, entity.Deliveries]("q", "delivery statistics"))
	// Deliveries holds each notification's deliveries, by [entity.DeliveryNumber].
	Deliveries = perApp(groups[entity.Seq, entity.Seq, entity.Delivery]("q", "delivery"))
	// DeliveryTokens lists the digests of the tokens for which each notification has a delivery. It
	// needs protocol 16.
	DeliveryTokens = perApp(groups[entity.Seq, [16]byte, struct{}]("yt", "delivery token"))
)

// Stored responses to idempotent requests, which are divided into shards.
var (
	// ResponseShards holds the header of each shard.
	ResponseShards = perApp(table[byte, entity.ResponseTable]("a\x00", "idempotency shard"))
	// ResponseRefs lists each shard's responses by number, which is the order of their expiry.
	ResponseRefs = perApp(groups[byte, uint64, entity.ResponseRef]("a\x01", "idempotency expiry"))
	// Responses holds each shard's encoded responses, by idempotency key or request ID.
	Responses = perApp(groups[byte, [16]byte, []byte]("a\x02", "idempotency"))
)

// The large parts of recent outcomes, with or without an idempotency key.
var (
	// DetailsHead describes the current generation of [Details].
	DetailsHead = perApp(row[entity.DetailsHead]("a\x03", "outcome details header"))
	// Details holds the details of each generation, by request ID.
	Details = perApp(groups[uint64, [16]byte, entity.Details]("a\x04", "outcome details"))
)
