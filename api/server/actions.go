package server

import (
	"net/http"
	"strings"

	"github.com/trellisdb/trellis/storage/entity"
)

// ServeAction serves a request that an action makes with full access to the application app. The
// caller must close the response body. Without a configured base URL, links in the response and in
// emails refer to this node.
func (s *Server) ServeAction(app entity.ID, req *http.Request) (*http.Response, error) {
	_, req.Host, _ = strings.Cut(s.URL(), "://")
	return s.front.ServeAction(app, req)
}
