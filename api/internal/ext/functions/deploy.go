package functions

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/functions/history"
	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/api/internal/usergrid/collections"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// loadTimeout is the timeout for loading and checking a new bundle.
const loadTimeout = 2 * time.Minute

// Bundle is the JSON form of an application's functions.
type Bundle struct {
	Number    uint64     `json:"number"`
	Deployed  int64      `json:"deployed" doc:"Unix milliseconds"`
	Functions []Function `json:"functions"`
	Code      *string    `json:"code,omitempty"`
	SourceMap *string    `json:"sourceMap,omitempty"`
}

func errNoDeployment() error {
	return fault.New(fault.EntityNotFound, "the application has no deployed functions")
}

// showDeployment returns an application's deployment with its code.
func (s *Service) showDeployment(c *route.Call) (*wire.Response, error) {
	var d Bundle
	err := c.Read(c.App.Number, func(v *storage.View) error {
		header, _, err := tables.Bundle.In(c.App.Number).Get(v)
		if err != nil {
			return err
		}
		if !header.Live {
			return errNoDeployment()
		}
		manifest, _, err := tables.Manifest.In(c.App.Number).Get(v)
		if err != nil {
			return err
		}
		b, err := readBundle(v, c.App.Number)
		d = Bundle{Number: header.Number, Deployed: header.Time, Functions: Describe(&manifest), Code: &b.Code, SourceMap: &b.SourceMap}
		return err
	})
	if err != nil {
		return nil, err
	}
	return EscapedResponse(c.Req, "get functions", d, len(*d.Code)+len(*d.SourceMap))
}

// EscapedResponse returns a response with data that contains size bytes of arbitrary strings. JSON
// can need six bytes for each of them, and encoding makes several copies.
func EscapedResponse(req *wire.Request, action string, data any, size int) (*wire.Response, error) {
	if err := req.ReserveResponse(6 * size); err != nil {
		return nil, err
	}
	resp := wire.Management(action)
	return resp, req.Compute(size, func() error { resp.Field("data", data); return nil })
}

// Plan describes the deployment of a bundle.
type Plan struct {
	Deploy command.Deploy
	// History records the pending migrations as finished. It is empty if there are none.
	History    command.ChangeRecords
	Migrations []entity.Function // pending migrations, in order
	Previous   entity.Manifest   // manifest of the active bundle
	Changed    bool              // whether the code or the source map differs from the active bundle

	Destructive DestructiveChanges
	Guards      CallGuards
	Empty       []string // collections whose migrations would be destructive if they had entities
}

// PlanBytes returns an upper bound on the memory for planning and proposing a bundle.
func PlanBytes(source []byte) int {
	// The copies are the text, its decoded form, the command and its encoding. A few bytes of code can
	// generate the longest list of exports.
	return 4*len(source) + 24*entity.MaxManifest
}

// Plan validates a bundle, which is the JSON form of a [Source], and compares it with the active
// one. It can outlast the timeout of a request, so the request must be parked, and must have
// charged [PlanBytes].
func (s *Service) Plan(ctx context.Context, app *wire.Application, source []byte, renames entity.Renames) (*Plan, error) {
	if err := s.checkEnabled(ctx, app); err != nil {
		return nil, err
	}
	var in Source
	if err := decode(source, &in); err != nil {
		return nil, invalid("functions must be an object with the strings code and sourceMap: %.200s", err.Error())
	}
	if in.Code == "" || len(in.Code) > entity.MaxCode {
		return nil, invalid("code must be 1 to %d bytes long (got %d)", entity.MaxCode, len(in.Code))
	}
	if len(in.SourceMap) > entity.MaxSourceMap {
		return nil, invalid("sourceMap must be at most %d bytes long (got %d)", entity.MaxSourceMap, len(in.SourceMap))
	}
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	manifest, err := s.loadManifest(ctx, app, sandbox.Bundle(in), renames)
	if err != nil {
		return nil, err
	}
	p := &Plan{Deploy: command.Deploy{Manifest: manifest, Code: []byte(in.Code), SourceMap: []byte(in.SourceMap)}}
	return p, cluster.Read(ctx, s.parts.Cluster, app.Number, func(v *storage.View) error {
		active, err := readBundle(v.Transient(), app.Number)
		if err != nil {
			return err
		}
		p.Changed = active != sandbox.Bundle(in)
		p.Previous, _, err = tables.Manifest.In(app.Number).Get(v)
		if err != nil {
			return err
		}
		p.Migrations, err = pendingMigrations(v, app.Number, &p.Previous, &manifest)
		if err != nil {
			return err
		}
		p.History, err = history.Finish(v, app.Number, p.Migrations, &entity.Build{})
		if err != nil {
			return err
		}
		p.Deploy.FirstDue, err = firstDue(v, app.Number, &manifest)
		if err != nil {
			return err
		}
		return s.findDestructiveChanges(ctx, v, app.Number, p)
	})
}

// undeploy deletes an application's deployment, and returns the number that the deletion took.
func (s *Service) undeploy(c *route.Call) (*wire.Response, error) {
	confirmed, err := c.Req.BoolQuery("allowDestructive")
	if err != nil {
		return nil, err
	}
	var guards CallGuards
	err = c.Read(c.App.Number, func(v *storage.View) error {
		header, _, err := tables.Bundle.In(c.App.Number).Get(v)
		if err != nil {
			return err
		}
		if !header.Live {
			return errNoDeployment()
		}
		if confirmed {
			return nil
		}
		guards, err = s.checkQueuedCalls(c.Req.Context(), v, &c.App.Application, &entity.Manifest{})
		return err
	})
	if err != nil {
		return nil, err
	}
	var op command.Op = command.Deploy{}
	if len(guards) > 0 { // Only a deployment can combine both operations.
		op = command.SubmitDeployment{Ops: []command.Op{op, command.ChangeRecords{Changes: guards}}, By: collections.CallerName(c.Req)}
	}
	out, err := c.ProposeIn(c.App.Number, 0, op)
	if err != nil {
		return nil, s.ExplainConflict(c.Req.Context(), c.App.Number, guards, err)
	}
	return wire.Management("delete functions").Field("data", deploymentReference{Number: out.Handled}), nil
}

// checkQueuedCalls returns a ConfirmationRequired error if the active functions have calls that
// would fail with those of next. Otherwise, it returns the guards that keep this result valid.
func (s *Service) checkQueuedCalls(ctx context.Context, v *storage.View, app *wire.Application, next *entity.Manifest) (CallGuards, error) {
	manifest, err := s.programs.manifest(v, app)
	if err != nil {
		return nil, err
	}
	stranded, err := s.findStrandedCalls(ctx, v, app.Number, manifest, next)
	if err != nil {
		return nil, err
	}
	if len(stranded) > 0 {
		return nil, ErrDestructive("functions", slices.Sorted(maps.Values(stranded)))
	}
	return s.readCallGuards(v, app.Number, manifest, next)
}

// newProgram returns the program of a bundle that is not active. The caller must close it.
func (s *Service) newProgram(app *wire.Application, bundle func(context.Context) (sandbox.Bundle, error)) *sandbox.Program {
	return s.engine.NewProgram(sandbox.Source{Org: app.Organization, Library: s.libraries[basicProgram], Bundle: bundle})
}

// loadManifest validates a bundle and returns its manifest.
func (s *Service) loadManifest(ctx context.Context, app *wire.Application, b sandbox.Bundle, renames entity.Renames) (entity.Manifest, error) {
	program := s.newProgram(app, func(ctx context.Context) (sandbox.Bundle, error) {
		_, err := scanNames(ctx, b.Code)
		return b, err
	})
	defer program.Close()
	exports, err := s.listExports(ctx, app, program)
	if err != nil {
		return entity.Manifest{}, err
	}
	return s.parseManifest(ctx, exports, renames)
}

// listExports loads a program and returns its unvalidated list of definitions.
func (s *Service) listExports(ctx context.Context, app *wire.Application, program *sandbox.Program) (exports string, err error) {
	defer func() {
		if f := guestFailure(err); f != nil {
			err = invalid("failed to load the functions: %s", f.describe())
		} else if err != nil {
			err = s.sandboxError(app, err)
		}
	}()
	host := func(_ context.Context, _ *sandbox.Run, op, payload string) (string, error) {
		if op != "manifest" {
			return "", sandbox.ErrMisuse
		}
		if len(payload) > entity.MaxManifest {
			return "", exceeded("the options of all functions must be at most %d bytes long (got %d)", entity.MaxManifest, len(payload))
		}
		exports = payload
		return "", nil
	}
	guest, err := program.Start(ctx, sandbox.Options{Budget: fairshare.BudgetOf(ctx), CPU: time.Second, Host: host})
	if err != nil {
		return "", err
	}
	defer guest.Close()
	err = guest.Call(ctx, "manifest", "")
	return exports, err
}

// firstDue returns the next time of each function's schedule, or 0 if it has none.
func firstDue(v *storage.View, app entity.AppID, m *entity.Manifest) ([]int64, error) {
	due := make([]int64, len(m.Functions))
	for i := range m.Functions {
		f := &m.Functions[i]
		if f.Cron == "" {
			continue
		}
		schedule, _, err := tables.Schedules.In(app).Get(v, f.Name)
		if err == nil {
			due[i], err = nextScheduleTime(f.Cron, schedule.Previous)
		}
		if err != nil {
			return nil, err
		}
	}
	return due, nil
}

// decode parses a JSON value and rejects unknown fields.
func decode(text []byte, into any) error {
	if err := wire.CheckJSON(text); err != nil {
		return err
	}
	// A decoded element can be 16 times as large as its JSON, which is more than callers reserve.
	if countListElements(text) > maxListElements {
		return invalid("lists must have at most %d elements in total", maxListElements)
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode(into)
}

// maxListElements is the limit on [countListElements] in [decode].
const maxListElements = 1 << 16

// countListElements counts the commas between the elements of the arrays that are properties of a
// valid JSON object.
func countListElements(text []byte) (n int) {
	depth := 0
	inList := false
	inString := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '[' || c == '{':
			depth++
			if depth == 2 {
				inList = c == '['
			}
		case c == ']' || c == '}':
			depth--
		case c == ',' && depth == 2 && inList:
			n++
		}
	}
	return n
}
