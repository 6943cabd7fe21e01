package raftfsm

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
	"github.com/trellisdb/trellis/storage/work"
)

// maxDeployments is the maximum number of applications whose deployment header is cached.
const maxDeployments = 4096

// dispatchFunctions calls the handler for an operation on functions, calls or secrets. It must run
// inside [Machine.atomically].
func (m *Machine) dispatchFunctions(cmd *command.Command) (result, error) {
	if err := m.checkNotPurged(cmd.App); err != nil {
		return result{}, err
	}
	var err error
	switch op := cmd.Op.(type) {
	case command.Commit:
		return m.commitRun(cmd, &op)
	case command.Deploy:
		return m.deploy(cmd.App, &op)
	case command.QueueCalls:
		m.calls.cause, m.calls.background = op.Cause, op.Background
		err = m.queueCalls(cmd.App, op.Calls)
	case command.ChangeCall:
		err = m.changeCall(cmd.App, &op)
	case command.SetSecret:
		err = m.setSecret(cmd.App, &op)
	}
	return result{}, err
}

// deployment returns an application's cached deployment header, which must not be modified. The
// read is not metered, because it depends on the cache and happens for every write.
func (m *Machine) deployment(app entity.AppID) (*entity.Deployment, error) {
	if d := m.deployments[app]; d != nil {
		return d, nil
	}
	d, err := storage.ReadDeployment(m.batch.Batch, app)
	if err != nil {
		return nil, err
	}
	if m.deployments == nil || len(m.deployments) >= maxDeployments {
		m.deployments = make(map[entity.AppID]*entity.Deployment)
	}
	m.deployments[app] = &d
	return &d, nil
}

func (m *Machine) functionKey(app entity.AppID, typ byte, rest ...byte) []byte {
	return keys.Function(m.cfg.Partition, app, typ, rest...)
}

func (m *Machine) deploy(app entity.AppID, op *command.Deploy) (result, error) {
	manifest := record.Append(nil, &op.Manifest)
	bindings, err := checkDeployment(op, len(manifest))
	if err := cmp.Or(err, m.afford(work.Of(len(manifest)+len(op.Code)+len(op.SourceMap), priceWriteByte))); err != nil {
		return result{}, err
	}
	old, err := storage.ReadDeployment(m.batch, app)
	if err != nil {
		return result{}, err
	}
	d := entity.Deployment{Number: old.Number + 1, Time: m.time, Live: len(op.Code) > 0, Bindings: bindings}
	if err := m.deploySchedules(app, op); err != nil {
		return result{}, err
	}
	delete(m.deployments, app)
	m.putModel(m.functionKey(app, keys.FunctionDeployment), &d)
	if !d.Live {
		manifest = nil
	} else if err := m.wakeCalls(app); err != nil {
		return result{}, err
	}
	m.setOrDelete(m.functionKey(app, keys.FunctionManifest), manifest)
	m.setOrDelete(m.functionKey(app, keys.FunctionCode), op.Code)
	m.setOrDelete(m.functionKey(app, keys.FunctionSourceMap), op.SourceMap)
	return result{Outcome: command.Outcome{Handled: int(d.Number)}}, nil
}

func (m *Machine) setOrDelete(key, value []byte) {
	if len(value) == 0 {
		m.batch.Delete(key)
		return
	}
	m.batch.Set(key, value)
}

// checkDeployment rejects an invalid deployment, and returns its hooks and triggers.
func checkDeployment(op *command.Deploy, manifestSize int) (bindings []entity.Binding, err error) {
	functions := op.Manifest.Functions
	switch {
	case len(op.Code) > entity.MaxCode || len(op.SourceMap) > entity.MaxSourceMap || manifestSize > entity.MaxManifest:
		return nil, command.Reject(fault.RequestTooLarge, "deployment must have at most %d bytes of code, %d of source map and %d of function options", entity.MaxCode, entity.MaxSourceMap, entity.MaxManifest)
	case len(functions) > entity.MaxFunctions:
		return nil, command.Reject(fault.IllegalArgument, "deployment must have at most %d functions (got %d)", entity.MaxFunctions, len(functions))
	case len(op.Code) == 0 && len(functions)+len(op.SourceMap) > 0:
		return nil, command.Reject(fault.IllegalArgument, "missing code")
	case len(op.FirstDue) != len(functions):
		return nil, command.Reject(fault.IllegalArgument, "deployment must have one cron time for each function")
	}
	for i := range functions {
		f := &functions[i]
		bound, problem := f.Kind == entity.FunctionBefore || f.Kind == entity.FunctionAfter, ""
		switch {
		case f.Name == "" || len(f.Name) > entity.MaxFunctionName || op.Manifest.Function(f.Name) != f:
			problem = "must have a unique name of 1 to 128 bytes"
		case f.Kind < entity.FunctionQuery || f.Kind > entity.FunctionAfter:
			problem = "has an unknown kind"
		case f.Allow > entity.AllowRoles || f.Allow != entity.AllowRoles && len(f.Roles) > 0:
			problem = "has an invalid allow option"
		case bound != (f.Collection != "") || len(f.Collection) > catalog.MaxName:
			problem = "must name a valid collection if and only if it is a hook or a trigger"
		case f.Cron != "" && f.Kind != entity.FunctionMutation && f.Kind != entity.FunctionAction:
			problem = "must be a mutation or an action to have a cron schedule"
		case (f.Cron != "") != (op.FirstDue[i] > 0):
			problem = "must have a first cron time if and only if it has a schedule"
		case bound && slices.ContainsFunc(bindings, func(b entity.Binding) bool { return b.Kind == f.Kind && b.Collection == f.Collection }):
			problem = "exceeds the limit of one hook and one trigger per collection"
		case bound:
			bindings = append(bindings, entity.Binding{Collection: f.Collection, Kind: f.Kind, Function: f.Name})
		}
		if problem != "" {
			return nil, command.Reject(fault.IllegalArgument, "function %q %s", command.Excerpt(f.Name), problem)
		}
	}
	return bindings, nil
}

// deploySchedules removes the calls of obsolete cron schedules and queues the first call of each
// new schedule.
func (m *Machine) deploySchedules(app entity.AppID, op *command.Deploy) error {
	old, err := storage.ReadManifest(m.batch, app)
	if err != nil {
		return err
	}
	previous := make(map[string]int64)
	for i := range old.Functions {
		f := &old.Functions[i]
		if next := op.Manifest.Function(f.Name); f.Cron == "" || next != nil && next.Cron == f.Cron {
			continue
		}
		s, _, err := storage.ReadSchedule(m.batch, app, f.Name)
		if err != nil {
			return err
		}
		call, err := m.call(app, s.Call)
		if err == nil {
			err = m.removeCall(app, &call)
		}
		if err != nil {
			return err
		}
		previous[f.Name] = s.Previous
		m.batch.Delete(m.functionKey(app, keys.FunctionSchedule, []byte(f.Name)...))
	}
	for i := range op.Manifest.Functions {
		f := &op.Manifest.Functions[i]
		if former := old.Function(f.Name); f.Cron == "" || former != nil && former.Cron == f.Cron {
			continue
		}
		if err := m.queueCron(app, f.Name, f.Cron, previous[f.Name], op.FirstDue[i]); err != nil {
			return err
		}
	}
	return nil
}

func isNotSecretNameRune(r rune) bool {
	return r != '_' && (r < '0' || r > '9') && (r < 'a' || r > 'z') && (r < 'A' || r > 'Z')
}

func (m *Machine) setSecret(app entity.AppID, op *command.SetSecret) error {
	if op.Name == "" || len(op.Name) > entity.MaxSecretName || strings.ContainsFunc(op.Name, isNotSecretNameRune) {
		return command.Reject(fault.IllegalArgument, "secret name %q must be 1 to %d letters, digits or underscores", command.Excerpt(op.Name), entity.MaxSecretName)
	}
	key := keys.Secret(m.cfg.Partition, app, op.Name)
	stored, exists, err := m.get(key)
	switch {
	case err != nil:
		return err
	case len(op.Sealed) > entity.MaxSealedSecret:
		return command.Reject(fault.IllegalArgument, "secret %s must be at most %d bytes long", op.Name, entity.MaxSecret)
	case len(op.Expect) > 0 && (!exists || !bytes.Equal(stored, op.Expect)):
		return command.Reject(fault.Conflict, "secret %s was modified concurrently", op.Name)
	case !exists && len(op.Sealed) == 0:
		return command.Reject(fault.EntityNotFound, "secret %s not found", op.Name)
	case !exists:
		n := 0
		lower, upper := keys.SecretRange(m.cfg.Partition, app)
		if err := m.batch.Scan(lower, upper, func(_, _ []byte) bool { n++; return true }); err != nil {
			return err
		}
		if n >= entity.MaxSecrets {
			return command.Reject(fault.IllegalArgument, "application must have at most %d secrets", entity.MaxSecrets)
		}
	}
	m.setOrDelete(key, op.Sealed)
	return nil
}
