package tasks

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// applicationsPerStep is the maximum number of applications that one step of an organization purge
// deletes.
const applicationsPerStep = 20

// PurgeOrganization returns the task kind that removes a deleted organization after its grace
// period. The task is stored in the system partition under the organization's ID.
//
// The first step only marks the purge as started. If a restore command races with that step,
// whichever comes first in the Raft log wins. Later steps delete the applications without a further
// grace period, wait until [PurgeApplication] has removed them, and then delete the memberships and
// the organization's record.
func PurgeOrganization() Kind {
	return Kind{Name: entity.TaskPurgeOrganization, Run: purgeOrganization}
}

func purgeOrganization(ctx context.Context, job *Job) (Step, error) {
	step, org := job.Keep(), job.Task.ID
	if job.Task.Step == 0 {
		return step, nil
	}
	exists, live, deleted, err := readOrganization(job)
	switch {
	case err != nil:
		return Step{}, fmt.Errorf("read organization %s: %w", org, err)
	case !exists:
		return Step{Finish: true}, nil
	case len(live) == 0 && len(deleted) == 0:
		step.Effect = command.ForgetOrganization{Organization: org}
		return step, nil
	}
	for _, app := range live[:min(len(live), applicationsPerStep)] {
		err := job.Propose(ctx, entity.Management, command.DeleteApplication{Organization: org, Application: app, PurgeAt: job.Now.UnixMilli()})
		switch fault.CodeOf(err) {
		case "":
			step.Done++
		// Skip an application that cannot be deleted now. A Conflict error means that another
		// deleted application has the same name, and an EntityNotFound error means that this
		// application has already been deleted.
		case fault.Conflict, fault.EntityNotFound:
		default:
			return Step{}, fmt.Errorf("delete application %s: %w", app, err)
		}
	}
	// This step deleted no application, so delay the next step. The delay grows exponentially, up
	// to about an hour.
	if step.Done == job.Task.Done {
		step.NotBefore = job.Now.Add(25 * time.Millisecond << min(job.Task.Step, 17))
	}
	return step, nil
}

// readOrganization reports whether the task's organization still has a record, and returns its live
// and deleted applications.
func readOrganization(job *Job) (exists bool, live, deleted []entity.ID, err error) {
	v, err := job.View()
	if err != nil {
		return false, nil, nil, err
	}
	defer func() { err = errors.Join(err, v.Close()) }()
	if _, exists, err = storage.LocateID(v, entity.Management, job.Task.ID); err != nil {
		return false, nil, nil, err
	}
	if live, err = tables.Keys(v, tables.OrgApps.Of(job.Task.ID)); err != nil {
		return false, nil, nil, err
	}
	deleted, err = tables.Keys(v, tables.OrgDeletedApps.Of(job.Task.ID))
	return exists, live, deleted, err
}
