package transfer

import (
	"errors"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// asLineError reports whether err was caused by the content of an input line and, if so, returns it
// as a *fault.Error. It returns false for errors that a retry may resolve.
func asLineError(err error) (*fault.Error, bool) {
	var f *fault.Error
	if !errors.As(err, &f) || f.Code == fault.QuotaExceeded {
		return nil, false
	}
	return f, f.Code == fault.NotImplemented || (f.Code != fault.TooManyRequests && fault.ClientError(err) != nil)
}

// maxStepAttempts is the number of failed attempts of a task step after which its job fails.
const maxStepAttempts = 8

// isPermanent reports whether a task step has failed permanently, either because the request is
// invalid or because no attempts remain.
func isPermanent(task *entity.Task, err error) bool {
	code := fault.CodeOf(err)
	return task.Attempts+1 >= maxStepAttempts || (fault.ClientError(err) != nil && code != fault.TooManyRequests && code != fault.Conflict)
}

// effectError returns an error if a quota or a failing hook rejected the effect of the task's last
// step. The job then fails, because retries would only end in a task that needs an operator.
func effectError(task *entity.Task) error {
	code, message, _ := strings.Cut(task.LastError, ": ")
	if slices.Contains([]fault.Code{fault.QuotaExceeded, fault.FunctionFailed, fault.FunctionsDisabled}, fault.Code(code)) {
		return fault.New(fault.PreconditionFailed, "%s", message)
	}
	return nil
}

// messageOf returns the client-facing message of an error, truncated to fit in a job record.
func messageOf(err error) string {
	var f *fault.Error
	if !errors.As(err, &f) {
		return "internal error; see the node's log"
	}
	return fault.Truncate(f.Message, entity.MaxJobText)
}
