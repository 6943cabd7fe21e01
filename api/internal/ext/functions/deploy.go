package functions

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// deployTimeout is the timeout for loading and checking a new bundle.
const deployTimeout = 2 * time.Minute

// Deployment is the JSON form of an application's deployment.
type Deployment struct {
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
	var d Deployment
	err := c.Read(c.App.Number, func(v *storage.View) error {
		header, _, err := tables.Deployment.In(c.App.Number).Get(v)
		if err != nil || !header.Live {
			return cmp.Or(err, errNoDeployment())
		}
		manifest, _, err := tables.Manifest.In(c.App.Number).Get(v)
		if err != nil {
			return err
		}
		b, err := readBundle(v, c.App.Number)
		d = Deployment{Number: header.Number, Deployed: header.Time, Functions: describeManifest(&manifest), Code: &b.Code, SourceMap: &b.SourceMap}
		return err
	})
	if err != nil {
		return nil, err
	}
	return escapedResponse(c.Req, "get functions", d, len(*d.Code)+len(*d.SourceMap))
}

// escapedResponse returns a response with data that contains size bytes of arbitrary strings. JSON
// can need six bytes for each of them, and encoding makes several copies.
func escapedResponse(req *wire.Request, action string, data any, size int) (*wire.Response, error) {
	if err := req.ReserveResponse(6 * size); err != nil {
		return nil, err
	}
	resp := wire.Management(action)
	return resp, req.Compute(size, func() error { resp.Field("data", data); return nil })
}

// deploy replaces an application's deployment with the one in the request body.
func (s *Service) deploy(c *route.Call) (*wire.Response, error) { return s.submit(c, false) }

// submit validates the bundle in the request body, and deploys it unless dryRun is true.
func (s *Service) submit(c *route.Call, dryRun bool) (*wire.Response, error) {
	ctx, app := c.Req.Context(), &c.App.Application
	body, err := c.Req.JSON()
	if err == nil {
		err = c.InitializeApp()
	}
	if err != nil {
		return nil, err
	}
	if err := s.checkEnabled(ctx, app); err != nil {
		return nil, err
	}
	if !s.engine.Reserve(app.Organization, 2*int64(len(body))) {
		return nil, errNoMemory()
	}
	defer s.engine.Release(app.Organization, 2*int64(len(body)))
	var in deployRequest
	switch err := decode(body, &in); {
	case err != nil:
		return nil, invalid("body must be an object with the strings code and sourceMap: %.200s", err.Error())
	case in.Code == "" || len(in.Code) > entity.MaxCode:
		return nil, invalid("code must be 1 to %d bytes long (got %d)", entity.MaxCode, len(in.Code))
	case len(in.SourceMap) > entity.MaxSourceMap:
		return nil, invalid("sourceMap must be at most %d bytes long (got %d)", entity.MaxSourceMap, len(in.SourceMap))
	}
	ctx, release, err := parkForLoad(c.Req)
	if err != nil {
		return nil, err
	}
	defer release()
	loaded, err := s.loadBundle(ctx, app, sandbox.Bundle{Code: in.Code, SourceMap: in.SourceMap})
	if err != nil {
		return nil, err
	}
	defer s.unload(loaded)
	encoded := 2 * int64(len(body)) // the command and its encoding
	if !s.engine.Reserve(app.Organization, encoded) {
		return nil, errNoMemory()
	}
	defer s.engine.Release(app.Organization, encoded)
	op := command.Deploy{Manifest: loaded.manifest, Code: []byte(in.Code), SourceMap: []byte(in.SourceMap)}
	if dryRun {
		return compareDeployment(c, &op)
	}
	if op.FirstDue, err = s.firstDue(ctx, app.Number, &op.Manifest); err != nil {
		return nil, err
	}
	out, err := c.ProposeIn(app.Number, 0, op)
	if err != nil {
		return nil, err
	}
	d := Deployment{Number: uint64(out.Handled), Deployed: time.Now().UnixMilli(), Functions: describeManifest(&op.Manifest)}
	// The deployment has succeeded, so keep the local time if the stored time is unavailable.
	_ = cluster.Read(ctx, s.parts.Cluster, app.Number, func(v *storage.View) error {
		header, _, err := tables.Deployment.In(app.Number).Get(v)
		if err == nil && header.Number == d.Number {
			d.Deployed = header.Time
		}
		return err
	})
	return wire.Management("put functions").Field("data", d), nil
}

// undeploy deletes an application's deployment, and returns the number that the deletion took.
func (s *Service) undeploy(c *route.Call) (*wire.Response, error) {
	err := c.Read(c.App.Number, func(v *storage.View) error {
		header, _, err := tables.Deployment.In(c.App.Number).Get(v)
		if err == nil && !header.Live {
			err = errNoDeployment()
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	out, err := c.ProposeIn(c.App.Number, 0, command.Deploy{})
	if err != nil {
		return nil, err
	}
	return wire.Management("delete functions").Field("data", deploymentReference{Number: out.Handled}), nil
}

// parkForLoad prepares a request to load a bundle, which can outlast the request timeout and must
// not hold the slots of other requests. The caller must call release.
func parkForLoad(req *wire.Request) (_ context.Context, release func(), _ error) {
	unpark, err := req.Park()
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(req.Context(), deployTimeout)
	return ctx, func() { cancel(); unpark() }, nil
}

// loadBundle validates a bundle, and returns it as an uncached deployment with the number 0. The
// caller must pass the result to [Service.unload].
func (s *Service) loadBundle(ctx context.Context, app *wire.Application, b sandbox.Bundle) (_ *deployed, err error) {
	program := s.engine.NewProgram(sandbox.Source{Org: app.Organization, Library: s.libraries[basicProgram], Bundle: func(context.Context) (sandbox.Bundle, error) { return b, nil }})
	d := &deployed{app: app.Number, org: app.Organization}
	d.programs[basicProgram] = program
	defer func() {
		if err != nil {
			s.unload(d)
		}
	}()
	exports, err := s.listExports(ctx, app, program)
	if err != nil {
		return nil, err
	}
	size := 24 * int64(len(exports)) // A few bytes of code can generate the longest list.
	if !s.engine.Reserve(d.org, size) {
		return nil, errNoMemory()
	}
	d.size = size
	if d.manifest, err = s.parseManifest(ctx, exports); err != nil {
		return nil, err
	}
	return d, s.checkMigrations(ctx, d.app, &d.manifest)
}

func (s *Service) unload(d *deployed) {
	d.programs[basicProgram].Close()
	s.engine.Release(d.org, d.size)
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
	guest, err := program.Start(ctx, sandbox.Options{Client: fairshare.Address(auth.AddressOf(ctx)), CPU: time.Second, Host: host})
	if err != nil {
		return "", err
	}
	defer guest.Close()
	err = guest.Call(ctx, "manifest", "")
	return exports, err
}

// firstDue returns the next time of each function's schedule, or 0 if it has none.
func (s *Service) firstDue(ctx context.Context, app entity.AppID, m *entity.Manifest) ([]int64, error) {
	due := make([]int64, len(m.Functions))
	return due, cluster.Read(ctx, s.parts.Cluster, app, func(v *storage.View) error {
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
				return err
			}
		}
		return nil
	})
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
	depth, inList, inString := 0, false, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '[' || c == '{':
			if depth++; depth == 2 {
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
