package sites

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Site is the JSON form of an application's site.
type Site struct {
	Active   uint64    `json:"active" doc:"number of the active release; 0 if there is none"`
	Releases []Release `json:"releases" doc:"newest first"`
	Hosts    []string  `json:"hosts" doc:"host names on which the site is served"`
	// BaseURL is the configured URL of the API, if any. The site has the same scheme and port.
	BaseURL string `json:"baseUrl,omitempty"`
}

// Release is the JSON form of a release.
type Release struct {
	Number   uint64 `json:"number"`
	Deployed int64  `json:"deployed" doc:"Unix milliseconds"`
	Files    uint64 `json:"files"`
	Size     uint64 `json:"size"`
}

// showSite returns the releases and host names of an application's site.
func (s *Service) showSite(c *route.Call) (*wire.Response, error) {
	ctx := c.Req.Context()
	app := &c.App.Application
	t, err := s.table(ctx)
	if err != nil {
		return nil, err
	}
	site := Site{Releases: []Release{}, Hosts: t.approved(func(id entity.ID) bool { return id == app.ID }), BaseURL: s.baseURL}
	if name := developmentHost(app.OrganizationName, app.Name); s.development && name != "" {
		site.Hosts = append(site.Hosts, name)
	}
	err = cluster.Read(ctx, s.parts.Cluster, app.Number, func(v *storage.View) error {
		stored, _, err := tables.Site.In(app.Number).Get(v)
		site.Active = stored.Active
		for _, r := range slices.Backward(stored.Releases) {
			site.Releases = append(site.Releases, Release{Number: r.Number, Deployed: r.Time, Files: r.Files, Size: r.Size})
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return wire.Management("get site").Field("data", site), nil
}

// Upload stores the tar archive in the request body, and passes the operation that adds it as a
// release to propose. It returns the warnings about the archive.
func (s *Service) Upload(c *route.Call, propose func(command.DeploySite) error) (warnings []string, err error) {
	p, err := s.upload(c, func(*packer) (bool, error) { return true, nil }, propose)
	if err != nil {
		return nil, err
	}
	return p.warnings, nil
}

// upload is like [Service.Upload], but stores the archive only if isNew returns true.
func (s *Service) upload(c *route.Call, isNew func(*packer) (bool, error), propose func(command.DeploySite) error) (*packer, error) {
	if err := c.InitializeApp(); err != nil {
		return nil, err
	}
	req := c.Req
	app := c.App
	store := s.parts.Assets
	if err := store.CheckSpace(); err != nil {
		return nil, err
	}
	up, err := req.Upload(wire.UploadAny)
	if err != nil {
		return nil, err
	}
	defer up.Close()
	p, err := newPacker(req, up, store.FileBytes())
	if err != nil {
		return nil, err
	}
	packed, err := store.Spool().Receive(req.StreamContext(), p)
	if err != nil {
		return nil, err
	}
	defer func() { _ = packed.Close() }() // The temporary file is discarded even if Close fails.
	req.SetDigest([]byte(packed.Checksum))
	req.ResetDeadline()
	ok, err := isNew(p)
	if err != nil {
		return p, err
	}
	if !ok {
		return p, nil
	}
	blob, err := store.Put(req.StreamContext(), req.Budget(), app.Number, app.ID.String(), entity.ID{}, packed)
	if err != nil {
		return nil, err
	}
	req.ResetDeadline()
	op := command.DeploySite{Blob: blob.Blob, Whole: blob.Whole, Data: blob.Data, Files: uint64(len(p.files)), ManifestSize: uint64(p.manifestSize)} // #nosec G115 -- not negative
	for i := range p.files {
		op.Size += uint64(p.files[i].size) // #nosec G115 -- not negative
	}
	if err := propose(op); err != nil {
		store.DropIfFailed(req.Context(), app.Number, &blob, err)
		return nil, err
	}
	s.deployments.Inc()
	return p, nil
}

// stageRelease stores the tar archive in the request body as the staged release, unless the active
// or the staged release has the same files.
func (s *Service) stageRelease(c *route.Call) (*wire.Response, error) {
	var result stagedRelease
	isNew := func(p *packer) (bool, error) {
		var staged *release
		err := c.Read(c.App.Number, func(v *storage.View) error {
			r, found, err := tables.StagedRelease.In(c.App.Number).Get(v)
			if found {
				staged, err = readRelease(v, c.App.Number, &r)
			}
			return err
		})
		if err == nil {
			result.siteCheck, err = s.compareWithActive(c, p)
		}
		if err != nil {
			result.Release = result.Active
			return false, err
		}
		if result.isSame() {
			result.Release = result.Active
			return false, nil
		}
		check, err := s.compare(c.Req, p, staged)
		result.Release = check.Active
		return !check.isSame(), err
	}
	_, err := s.upload(c, isNew, func(op command.DeploySite) error {
		op.Staged = true
		out, err := c.ProposeIn(c.App.Number, 0, op)
		result.Release = out.Handled
		return err
	})
	if err != nil {
		return nil, err
	}
	c.Req.Audit.Detail = fmt.Sprintf("release %d", result.Release)
	return wire.Management("upload site release").Field("data", result), nil
}

// checkSite validates the tar archive in the request body, and compares it with the active release.
func (s *Service) checkSite(c *route.Call) (*wire.Response, error) {
	if err := s.parts.Assets.CheckSpace(); err != nil {
		return nil, err
	}
	up, err := c.Req.Upload(wire.UploadAny)
	if err != nil {
		return nil, err
	}
	defer up.Close()
	p, err := newPacker(c.Req, up, s.parts.Assets.FileBytes())
	if err == nil {
		_, err = io.Copy(io.Discard, p)
	}
	if err != nil {
		return nil, err
	}
	c.Req.ResetDeadline()
	check, err := s.compareWithActive(c, p)
	if err != nil {
		return nil, err
	}
	return wire.Management("check site").Field("data", check), nil
}

func (s *Service) compareWithActive(c *route.Call, p *packer) (siteCheck, error) {
	active, _, err := s.readReleases(c.Req.Context(), c.App.Number)
	if err != nil {
		return siteCheck{}, err
	}
	return s.compare(c.Req, p, active)
}

// compare compares the files of an archive with those of a release, which may be nil.
func (s *Service) compare(req *wire.Request, p *packer, r *release) (check siteCheck, err error) {
	stored := new(manifest)
	check.Warnings = p.warnings
	if r != nil {
		check.Active = int(r.Number) // #nosec G115 -- counts uploads
		stored, err = s.manifestOf(req, r)
	}
	if err != nil {
		return check, err
	}
	for _, f := range p.files {
		if old := stored.files[f.path]; old == nil {
			check.Added++
		} else if old.sum != f.sum {
			check.Changed++
		}
	}
	check.Removed = len(stored.files) + check.Added - len(p.files)
	return check, nil
}

func (c *siteCheck) isSame() bool { return c.Active != 0 && c.Added+c.Changed+c.Removed == 0 }

// release is a stored release with the record of its blob.
type release struct {
	entity.SiteRelease
	blob entity.Blob
	app  entity.AppID
}

// readReleases returns the active and the previous release of a site. Either may be nil.
func (s *Service) readReleases(ctx context.Context, app entity.AppID) (active, previous *release, err error) {
	err = cluster.Read(ctx, s.parts.Cluster, app, func(v *storage.View) error {
		site, _, err := tables.Site.In(app).Get(v)
		if err == nil {
			active, err = readRelease(v, app, site.Release(site.Active))
		}
		if err == nil {
			previous, err = readRelease(v, app, site.Release(site.Previous))
		}
		return err
	})
	return active, previous, err
}

func readRelease(v *storage.View, app entity.AppID, r *entity.SiteRelease) (*release, error) {
	if r == nil {
		return nil, nil
	}
	blob, found, err := tables.Blobs.In(app).Get(v, r.Blob)
	if err == nil && !found {
		err = fault.New(fault.Corrupt, "missing blob of release %d of application %d", r.Number, app)
	}
	return &release{*r, blob, app}, err
}
