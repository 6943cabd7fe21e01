package sites

import (
	"context"
	"slices"

	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// Site is the JSON form of an application's site.
type Site struct {
	Active   uint64    `json:"active"`   // number of the active release; 0 if there is none
	Releases []Release `json:"releases"` // newest first
	Hosts    []string  `json:"hosts"`    // host names on which the site is served
	// BaseURL is the configured URL of the API, if any. The site has the same scheme and port.
	BaseURL string `json:"baseUrl,omitempty"`
}

// Release is the JSON form of a release.
type Release struct {
	Number   uint64 `json:"number"`
	Deployed int64  `json:"deployed"`
	Files    uint64 `json:"files"`
	Size     uint64 `json:"size"`
}

// Describe returns the releases and host names of an application's site.
func (s *Service) Describe(ctx context.Context, app *wire.Application) (Site, error) {
	t, err := s.table(ctx)
	if err != nil {
		return Site{}, err
	}
	site := Site{Releases: []Release{}, Hosts: t.approved(func(id entity.ID) bool { return id == app.ID }), BaseURL: s.baseURL}
	if name := developmentHost(app.OrganizationName, app.Name); s.development && name != "" {
		site.Hosts = append(site.Hosts, name)
	}
	err = cluster.Read(ctx, s.parts.Cluster, app.Number, func(v *storage.View) error {
		stored, err := storage.ReadSite(v, app.Number)
		site.Active = stored.Active
		for _, r := range slices.Backward(stored.Releases) {
			site.Releases = append(site.Releases, Release{Number: r.Number, Deployed: r.Time, Files: r.Files, Size: r.Size})
		}
		return err
	})
	return site, err
}

// Deploy stores the tar archive in the body of req as a release, activates the release and returns
// its number. If Deploy fails, the active release does not change.
func (s *Service) Deploy(req *wire.Request, app *wire.Application, propose Proposer) (uint64, error) {
	store := s.parts.Assets
	if err := store.Admit(); err != nil {
		return 0, err
	}
	up, err := req.Upload(wire.UploadAny)
	if err != nil {
		return 0, err
	}
	defer up.Close()
	p, err := newPacker(req, up, store.FileBytes())
	if err != nil {
		return 0, err
	}
	packed, err := store.Spool().Receive(req.StreamContext(), p)
	if err != nil {
		return 0, err
	}
	defer func() { _ = packed.Close() }() // The temporary file is discarded even if Close fails.
	req.SetDigest([]byte(packed.Checksum))
	blob, err := store.Put(req.StreamContext(), app.Number, app.ID.String(), packed)
	if err != nil {
		return 0, err
	}
	req.ResetDeadline()
	op := command.DeploySite{Blob: blob.Blob, Whole: blob.Whole, Data: blob.Data, Files: uint64(len(p.files)), ManifestSize: uint64(p.manifestSize)} // #nosec G115 -- not negative
	for i := range p.files {
		op.Size += uint64(p.files[i].size) // #nosec G115 -- not negative
	}
	out, err := propose(op)
	if err != nil {
		store.DropIfFailed(req.Context(), app.Number, &blob, err)
		return 0, err
	}
	s.deployments.Inc()
	return uint64(out.Handled), nil // #nosec G115 -- not negative
}

// RollBack activates a stored release and returns its number. Number 0 selects the release that the
// active one replaced.
func (s *Service) RollBack(number uint64, propose Proposer) (uint64, error) {
	out, err := propose(command.RollBackSite{Release: number})
	return uint64(out.Handled), err // #nosec G115 -- not negative
}

// Remove deletes all releases of a site. Its host names remain approved.
func (s *Service) Remove(propose Proposer) error {
	_, err := propose(command.RemoveSite{})
	return err
}

// release is a stored release with the record of its blob.
type release struct {
	entity.SiteRelease
	blob entity.Blob
}

// readReleases returns the active and the previous release of a site. Either may be nil.
func (s *Service) readReleases(ctx context.Context, app entity.AppID) (active, previous *release, err error) {
	err = cluster.Read(ctx, s.parts.Cluster, app, func(v *storage.View) error {
		site, err := storage.ReadSite(v, app)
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
	blob, found, err := storage.ReadBlob(v, app, r.Blob)
	if err == nil && !found {
		err = fault.New(fault.Corrupt, "missing blob of release %d of application %d", r.Number, app)
	}
	return &release{*r, blob}, err
}
