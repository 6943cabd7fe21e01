package transfer

import "slices"

// Result summarizes the effect of importing a set of lines.
type Result struct {
	Imported        uint64      `json:"imported"` // number of entities that were created or replaced
	Existing        uint64      `json:"existing"` // number of entities that already existed
	Linked          uint64      `json:"linked"`   // number of connections and memberships that were created or already existed
	Attached        uint64      `json:"attached"` // number of entities whose file was imported
	AlreadyAttached uint64      `json:"had"`      // number of entities that already had a file
	Listed          uint64      `json:"listed"`   // number of activities that were added to a feed or were already in it
	Counted         uint64      `json:"counted"`  // number of counter lines that were imported
	Failed          uint64      `json:"failed"`   // number of lines that could not be imported
	Errors          []LineError `json:"errors"`   // errors for a limited number of the failed lines
	// Warnings describes changes to data that the file does not contain, and other limitations.
	Warnings []string `json:"warnings,omitempty"`
}

// LineError describes why a line could not be imported.
type LineError struct {
	Line        uint64 `json:"line"`
	Error       string `json:"error"`
	Description string `json:"error_description"`
}

// Add adds the counts and errors of another result to r. Errors are appended only until r holds
// maxErrors of them. The same limit applies to warnings, which are not repeated.
func (r *Result) Add(other *Result, maxErrors int) {
	r.Imported += other.Imported
	r.Existing += other.Existing
	r.Linked += other.Linked
	r.Attached += other.Attached
	r.AlreadyAttached += other.AlreadyAttached
	r.Listed += other.Listed
	r.Counted += other.Counted
	r.Failed += other.Failed
	for _, warning := range other.Warnings {
		if len(r.Warnings) < maxErrors && !slices.Contains(r.Warnings, warning) {
			r.Warnings = append(r.Warnings, warning)
		}
	}
	r.Errors = append(r.Errors, other.Errors[:max(0, min(len(other.Errors), maxErrors-len(r.Errors)))]...)
}

// Fail counts a failed line, and records its error if r has fewer than maxErrors errors.
func (r *Result) Fail(e LineError, maxErrors int) {
	r.Add(&Result{Failed: 1, Errors: []LineError{e}}, maxErrors)
}
