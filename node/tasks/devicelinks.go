package tasks

import (
	"context"
	"errors"
	"fmt"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// linksPerStep is the maximum number of links to devices that one step searches.
const linksPerStep = 5000

// UnlinkDevices returns the task kind that removes the links from a recovered account to devices.
// The recovery creates this task if there are too many links for one command.
func UnlinkDevices() Kind { return Kind{Name: entity.TaskUnlinkDevices, Run: unlinkDevices} }

func unlinkDevices(_ context.Context, job *Job) (_ Step, err error) {
	links, err := entity.DecodeDeviceLinks(job.Task.Body)
	if err != nil {
		return Step{}, Permanent(fmt.Errorf("decode task body %x: %w", job.Task.Body, err))
	}
	view, err := job.View()
	if err != nil {
		return Step{}, err
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	verb, _, err := storage.VerbID(view, job.Task.App, entity.VerbDevices)
	if err != nil {
		return Step{}, err
	}
	lower, upper := keys.DeviceLinksRange(view.Partition(), job.Task.App, verb, &links)
	remain, err := hasKeyInRange(view, lower, upper)
	if err != nil {
		return Step{Finish: true}, err
	}
	if !remain {
		return Step{Finish: true}, nil
	}
	step := job.Keep()
	step.Effect = command.UnlinkDevices{Links: links}
	return step, nil
}

// DropEndedLinks returns the task kind that removes the links to devices whose sessions have been
// revoked. The revocation creates this task if the user has too many links for one command.
func DropEndedLinks() Kind { return Kind{Name: entity.TaskDropEndedLinks, Run: dropEndedLinks} }

func dropEndedLinks(_ context.Context, job *Job) (_ Step, err error) {
	links, err := entity.DecodeDeviceLinks(job.Task.Body)
	if err != nil {
		return Step{}, Permanent(fmt.Errorf("decode task body %x: %w", job.Task.Body, err))
	}
	view, err := job.View()
	if err != nil {
		return Step{}, err
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	rest := links
	searched := 0
	ended := false
	err = storage.ScanDeviceLinks(view, job.Task.App, &links, func(link storage.Edge) (more bool, err error) {
		ended, err = storage.HasLinkEnded(view, job.Task.App, link)
		if err != nil {
			return false, err
		}
		if ended {
			return false, nil
		}
		rest.Before = link.Number
		searched++
		return searched < linksPerStep, nil
	})
	if err != nil {
		return Step{}, err
	}
	if !ended && searched < linksPerStep {
		return Step{Finish: true}, nil
	}
	step := job.Keep()
	step.Effect = command.DropEndedLinks{Links: rest}
	step.Body = entity.AppendDeviceLinks(nil, &rest)
	return step, nil
}
