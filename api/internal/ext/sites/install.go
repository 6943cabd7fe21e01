package sites

import (
	"context"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext"
)

// Install adds the routes that deploy sites, and serves the sites on their host names.
func Install(h *ext.Host, cfg Config) *Service {
	s := New(cfg, Parts{Cluster: h.Node, Directory: h.Directory, Assets: h.Assets, Metrics: h.Metrics})
	h.AddRoutes(s.Routes()...)
	h.Hooks.Sites = s
	h.Management.CheckAPIName = s.CheckAPIName
	return s
}

// Resolve implements [route.Sites].
func (s *Service) Resolve(ctx context.Context, header []byte, mayBeStale func() bool) (route.Site, error) {
	host, err := s.Classify(ctx, header, mayBeStale)
	if err != nil {
		return nil, err
	}
	if host.Kind == APIHost {
		return nil, nil
	}
	return hostedSite{s, host}, nil
}

// hostedSite implements [route.Site].
type hostedSite struct {
	service *Service
	host    Host
}

func (s hostedSite) Application(req *wire.Request) (*wire.Application, error) {
	return s.service.Application(req, s.host)
}

func (s hostedSite) Serve(req *wire.Request, admit func(*wire.Application) error) (*wire.Response, error) {
	return s.service.Serve(req, s.host, admit)
}
