package entity

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/record"
)

// Job is the client-visible record of an import or export. A task performs the work and is deleted
// when it completes, but the job record remains.
type Job struct {
	ID       ID
	Kind     JobKind
	State    JobState
	Created  int64 // creation time, in Unix milliseconds
	Modified int64 // time of the last change, in Unix milliseconds
	// location of the job's files: an object store bucket and key prefix, or the name of a file
	// stored in the cluster
	Target string
	// Organization, Application and Collection specify the data that the job covers. A zero
	// Application means all applications of the organization, and an empty Collection means all
	// collections.
	Organization, Application ID
	Collection                string
	Query                     string // query that selects the entities to export
	Message                   string // error message if the job failed
	Files                     uint32
}

// JobFile records the progress of one file in a job.
type JobFile struct {
	Number   uint32
	State    JobState
	Name     string
	Size     uint64 // file size in bytes, or 0 if unknown
	Position uint64 // number of bytes read or written
	Lines    uint64 // number of lines read or written
	Imported uint64 // number of entities created or replaced
	Existing uint64 // number of entities that already existed
	Linked   uint64 // number of connections that were created or already existed
	Failed   uint64 // number of lines that could not be imported
	Message  string // error message if the file failed
}

// JobError describes a line of a file that could not be imported.
type JobError struct {
	Line    uint64
	Code    fault.Code
	Message string
}

// JobKind distinguishes imports from exports.
type JobKind byte

// Job kinds.
const (
	JobImport JobKind = 1
	JobExport JobKind = 2
)

// JobState is the state of a job or of one of its files.
type JobState byte

// States of jobs and files.
const (
	JobCreated  JobState = 1
	JobStarted  JobState = 2
	JobFinished JobState = 3
	JobFailed   JobState = 4
)

// String returns the name of the state in the REST API.
func (s JobState) String() string {
	switch s {
	case JobCreated:
		return "CREATED"
	case JobStarted:
		return "STARTED"
	case JobFinished:
		return "FINISHED"
	case JobFailed:
		return "FAILED"
	}
	return "UNKNOWN"
}

// IsTerminal reports whether the job or file has finished or failed.
func (s JobState) IsTerminal() bool { return s == JobFinished || s == JobFailed }

// Job limits. They are not configurable, because all replicas must apply commands identically.
const (
	MaxJobs      = 1000    // maximum number of jobs per application; also the maximum number of exports per organization
	MaxAllJobs   = 100_000 // maximum number of jobs in the management application, which holds all export jobs
	MaxJobFiles  = 10_000  // maximum number of files per job
	MaxJobErrors = 1000    // maximum number of errors stored per file; further errors are only counted
	MaxJobText   = 2 << 10 // maximum length of a name or message, in bytes
)

// Task kinds for running import and export jobs and for removing expired jobs.
const (
	TaskImport     = "import" // import from S3; only release 0.3 and earlier create such tasks
	TaskExport     = "export" // export to S3; only release 0.3 and earlier create such tasks
	TaskImportFile = "import-file"
	TaskExportFile = "export-file"
	TaskExpireJobs = "expire-jobs"

	TaskFailStoreJobs = "fail-store-jobs" // conversion that ends the tasks of jobs on S3
)

// NoStoreJobs is the error message for export and import jobs on S3.
const NoStoreJobs = `export and import jobs on S3 are not supported; use "trellis export" and "trellis import"`

func (s JobState) valid() bool { return s >= JobCreated && s <= JobFailed }

// Fields encodes or decodes the job: a version byte; Kind and State (1 byte each); ID, Organization
// and Application (16 bytes each); Created and Modified (varints); Files (uvarint); and the strings
// Target, Collection, Query and Message.
func (j *Job) Fields(c *record.Codec) {
	c.Version(1)
	c.Byte((*byte)(&j.Kind), (*byte)(&j.State))
	c.Check((j.Kind == JobImport || j.Kind == JobExport) && j.State.valid())
	c.Fixed(j.ID[:], j.Organization[:], j.Application[:])
	c.Varint(&j.Created, &j.Modified)
	c.Uvarint32(&j.Files)
	c.Text(&j.Target, &j.Collection, &j.Query, &j.Message)
	c.Check(max(len(j.Target), len(j.Collection), len(j.Query), len(j.Message)) <= MaxJobText)
}

// Fields encodes or decodes the file record: a version byte; State (1 byte); Number, Size,
// Position, Lines, Imported, Existing, Linked and Failed as uvarints; and the strings Name and
// Message.
func (f *JobFile) Fields(c *record.Codec) {
	c.Version(1)
	c.Byte((*byte)(&f.State))
	c.Check(f.State.valid())
	c.Uvarint32(&f.Number)
	c.Uvarint(&f.Size, &f.Position, &f.Lines, &f.Imported, &f.Existing, &f.Linked, &f.Failed)
	c.Text(&f.Name, &f.Message)
	c.Check(max(len(f.Name), len(f.Message)) <= MaxJobText)
}

// Fields encodes or decodes the error record: a version byte, Line (uvarint), and the strings Code
// and Message.
func (e *JobError) Fields(c *record.Codec) {
	c.Version(1)
	c.Uvarint(&e.Line)
	c.Text((*string)(&e.Code), &e.Message)
	c.Check(max(len(e.Code), len(e.Message)) <= MaxJobText)
}
