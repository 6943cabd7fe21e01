package protocol

// Feature is a difference from earlier protocol versions. Its value is the first version that has
// it. Never change or delete a feature on which the effect or the cost of a command depends.
type Feature uint32

// In reports whether the given protocol version has the feature.
func (f Feature) In(version uint32) bool { return version >= uint32(f) }

// Features of protocol 14, which release 0.5 introduced.
const (
	// Work and limits.
	WorkCeiling       Feature = 14 // every command has a ceiling on its work
	DecodingCost      Feature = 14 // a command costs at least as much as its decoding
	MeteredCopies     Feature = 14 // a write only marks its entity in a build's copy, and pays for it
	ProbeLimits       Feature = 14 // each probe of a rule has its own limits
	RestrictionBudget Feature = 14 // the search for restricted descendants has its own budget
	AffordedEdgeFlags Feature = 14 // a connection checks its budget before it marks its ends
	ExemptTasks       Feature = 14 // the tasks that users cause do not count toward the task limit
	UserUsage         Feature = 14 // accounts, connections and reservations count toward userBytes

	// Accounts.
	UserErasure      Feature = 14 // deleting a user erases the user's activities, devices and receipts
	NoCreatorCascade Feature = 14 // an account cannot cascade from the account that has created it
	RoleConflicts    Feature = 14 // a change of a role conflicts with a deployment that writes it

	// Rules.
	UnambiguousPaths Feature = 14 // a user cannot write a path that rules read in two spellings
	RuleTimes        Feature = 14 // rules compare only the times that are in UTC with ${now}
	InheritedRules   Feature = 14 // resolving a rule also resolves the rules that inherit from it
	ExemptLists      Feature = 14 // a unique key lists the entities that have an array or an object in it
	HiddenOrphans    Feature = 14 // a command can hide the entities that a cascade will delete

	// Data models.
	ConvertedTimes     Feature = 14 // the times that a schema declares are stored in UTC
	VectorDimensions   Feature = 14 // a vector index can declare its dimensions
	SearchSymbols      Feature = 14 // search indexes have terms for symbols
	ExactIntegers      Feature = 14 // keys, defaults and stamps reject integers beyond 64 bits
	InvalidKeysByKey   Feature = 14 // an invalid key exempts an entity only from the check of that key
	SelfReferences     Feature = 14 // a reference to the entity itself is matched like any other
	ContinuedSequences Feature = 14 // a migration continues the sequence that it replaces
	SharedCascades     Feature = 14 // a cascade clears all deleted targets of a list at once

	// Writes.
	EarlyIDCheck      Feature = 14 // every creation checks its UUID before its properties
	SkippedIncrements Feature = 14 // a batch can skip the increment of a missing entity
	ResumableUploads  Feature = 14 // uploads have records, which end with their user
	RowUpserts        Feature = 14 // an import can update entities by a key
)

// Features of protocol 15, which belongs to release 0.6.
const (
	GuestRead         Feature = 15 // a collection can let guests read
	BypassRules       Feature = 15 // a limited API key can bypass rules
	OpenChoice        Feature = 15 // nodes record that an administrator has chosen open access
	AutoCreateRemedy  Feature = 15 // the rejection of a collection's creation names the remedy
	SuspensionRevokes Feature = 15 // disabling or deactivating a user, or ending that, revokes sessions
	ErasedReceipts    Feature = 15 // erasing a device also erases the receipts that predate its link
	DistinctFileDates Feature = 15 // consecutive files of an entity have times in different seconds
	UploadTrials      Feature = 15 // an upload tries its write before it stores bytes
	TailLists         Feature = 15 // the tail of an upload can consist of several objects
	StaleRows         Feature = 15 // an imported row cannot overwrite a later change
	QueuedCallMarks   Feature = 15 // queuing a call changes a record that deployments check
)

// Features of protocol 16, which belongs to release 0.6.
const (
	SessionLinks    Feature = 16 // a link to a device has one user, and ends with its session
	TokenDeliveries Feature = 16 // a delivery identifies its token and its user
	PlainMessages   Feature = 16 // a notification can have a title and a body instead of payloads
	TokenAuthMethod Feature = 16 // a sign-in provider can set token_endpoint_auth_method
	ExemptProbes    Feature = 16 // a subquery tests the entities that are exempt from its key
	FailedStoreJobs Feature = 16 // a conversion ends the jobs on S3, instead of their own tasks
	RebuiltSearch   Feature = 16 // a reindex adds the search indexes that only the model has
)

// Features of protocol 17, which belongs to release 0.6.
const (
	WritableLists Feature = 17 // users write only the listed properties of users and groups
	TableImports  Feature = 17 // a job can convert, map and preview its file, and use workbooks
)
