package api

import (
	"net"

	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// monitorConn is a connection to the metrics port. Its client can read the node's full status and
// metrics without credentials, but cannot use the rest of the API.
type monitorConn struct{ net.Conn }

// NetConn returns the wrapped connection.
func (c monitorConn) NetConn() net.Conn { return c.Conn }

type monitorListener struct{ net.Listener }

// Accept returns the next connection, wrapped to identify it as a monitoring connection.
func (l monitorListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return monitorConn{conn}, nil
}

// ServeMonitors serves status and metrics requests on ln until [Server.Shutdown] is called.
func (s *Server) ServeMonitors(ln net.Listener) error {
	return s.serveListener(monitorListener{wire.LingerListener(ln)})
}
