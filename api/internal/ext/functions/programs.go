package functions

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/api/internal/ext/functions/spelling"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxPrograms is the maximum number of applications whose deployment a node caches.
const maxPrograms = 4096

// errReplaced means that a newer deployment exists. The caller must retry on a newer view.
var errReplaced = errors.New("the deployment was replaced")

// A deployment has two programs, because every run copies its program's snapshot, and only actions
// and endpoints need the complete client library.
const (
	basicProgram = iota
	actionProgram
	programKinds
)

// deployed is a cached deployment.
type deployed struct {
	app      entity.AppID
	org      entity.ID
	number   uint64
	manifest entity.Manifest
	// names is nil until a program has loaded the code.
	names atomic.Pointer[spelling.Names]

	// The following fields are guarded by programs.mu.
	size     int64                          // memory of the manifest and the names, in bytes
	programs [programKinds]*sandbox.Program // each is nil until its first run
	dropped  bool
}

// programs caches the newest deployment of each application.
type programs struct {
	limit int64 // maximum total size of the cached manifests

	mu    sync.Mutex
	byApp map[entity.AppID]*deployed
	size  int64 // total size of the cached manifests, in bytes
}

// get returns the deployment in v. If there is none, its manifest is empty.
func (p *programs) get(v *storage.View, app *wire.Application) (*deployed, error) {
	header, _, err := tables.Bundle.In(app.Number).Get(v)
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	d := p.byApp[app.Number]
	if d != nil && d.number < header.Number {
		p.drop(d)
	}
	p.mu.Unlock()
	if d != nil && d.number == header.Number {
		return d, nil
	}
	// Until it is cached, the deployment counts as dropped, so that it cannot own a program.
	d = &deployed{app: app.Number, org: app.Organization, number: header.Number, dropped: true}
	if !header.Live {
		return d, nil
	}
	if d.manifest, _, err = tables.Manifest.In(app.Number).Get(v); err != nil {
		return nil, err
	}
	d.size = int64(len(record.Append(nil, &d.manifest)))
	for i := range d.manifest.Functions {
		d.size += int64(128 + 32*len(d.manifest.Functions[i].Roles) + 32*len(d.manifest.Functions[i].Paths))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if other := p.byApp[app.Number]; other != nil && other.number >= d.number {
		if other.number == d.number {
			return other, nil
		}
		return d, nil
	} else if other != nil {
		p.drop(other)
	}
	p.add(d)
	return d, nil
}

// manifest returns the manifest in v.
func (p *programs) manifest(v *storage.View, app *wire.Application) (*entity.Manifest, error) {
	d, err := p.get(v, app)
	if err != nil {
		return nil, err
	}
	return &d.manifest, nil
}

// add caches a deployment. If the cache is full, it drops deployments of the organization that
// occupies the most. The caller must hold p.mu.
func (p *programs) add(d *deployed) {
	for len(p.byApp) >= maxPrograms || (len(p.byApp) > 0 && p.size+d.size > p.limit) {
		var largest *deployed
		sizes := map[entity.ID]int64{d.org: d.size}
		for _, other := range p.byApp {
			sizes[other.org] += other.size
			if largest == nil || sizes[other.org] > sizes[largest.org] {
				largest = other
			}
		}
		p.drop(largest)
	}
	p.byApp[d.app], d.dropped = d, false
	p.size += d.size
}

// drop removes a deployment from the cache. The caller must hold p.mu.
func (p *programs) drop(d *deployed) {
	delete(p.byApp, d.app)
	p.size -= d.size
	d.dropped = true
	for _, program := range d.programs {
		if program != nil {
			program.Close()
		}
	}
}

// program returns a deployment's program for a runtime, and creates it on first use.
func (s *Service) program(d *deployed, rt *runtime) (*sandbox.Program, error) {
	kind := basicProgram
	if rt.background {
		kind = actionProgram
	}
	s.programs.mu.Lock()
	defer s.programs.mu.Unlock()
	if d.dropped {
		return nil, errReplaced
	}
	if program := d.programs[kind]; program != nil {
		return program, nil
	}
	d.programs[kind] = s.engine.NewProgram(sandbox.Source{Org: d.org, Library: s.libraries[kind], Bundle: func(ctx context.Context) (b sandbox.Bundle, err error) {
		err = cluster.Read(ctx, s.parts.Cluster, d.app, func(v *storage.View) error {
			header, _, err := tables.Bundle.In(d.app).Get(v)
			if err != nil {
				return err
			}
			if header.Number != d.number {
				return errReplaced
			}
			b, err = readBundle(v.Transient(), d.app)
			return err
		})
		if err != nil {
			return b, err
		}
		return b, s.programs.scan(ctx, d, b.Code)
	}})
	return d.programs[kind], nil
}

// scan sets d.names, unless another program of the deployment has done so.
func (p *programs) scan(ctx context.Context, d *deployed, code string) error {
	if d.names.Load() != nil {
		return nil
	}
	names, err := scanNames(ctx, code)
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if d.names.CompareAndSwap(nil, names) && p.byApp[d.app] == d {
		d.size += int64(names.Bytes())
		p.size += int64(names.Bytes())
	}
	return nil
}

// scanNames calls [spelling.Scan] in a CPU slot.
func scanNames(ctx context.Context, code string) (names *spelling.Names, err error) {
	err = fairshare.BudgetOf(ctx).Compute(ctx, len(code), func() error {
		names, err = spelling.Scan(code)
		return err
	})
	if errors.Is(err, spelling.ErrTooManyNames) {
		return nil, &sandbox.Exception{Message: err.Error()}
	}
	return names, err
}

func readBundle(v *storage.View, app entity.AppID) (sandbox.Bundle, error) {
	code, _, err := tables.Code.In(app).Get(v)
	if err != nil {
		return sandbox.Bundle{}, err
	}
	sourceMap, _, err := tables.SourceMap.In(app).Get(v)
	return sandbox.Bundle{Code: string(code), SourceMap: string(sourceMap)}, err
}
