package measure

import (
	"errors"
	"net"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/fake"
)

func TestScaleRecoversIDsAfterALostResponse(t *testing.T) {
	server, openErr := fake.Open("", fake.None)
	listener, listenErr := net.Listen("tcp", "127.0.0.1:0")
	if err := errors.Join(openErr, listenErr); err != nil {
		t.Fatal(err)
	}
	go server.Serve(listener)
	defer server.Close()
	items := newScaleItems(client.Target{Addr: listener.Addr().String(), Org: "org", App: "app", Token: "token"}, 1, 5)
	conn := client.NewConn(items.target.Addr, client.Timeout)
	defer conn.Close()
	lost, ids := make([]uuid.UUID, 2), make([]uuid.UUID, 5)
	if err := errors.Join(items.storeBatch(conn, 1, lost), items.storeBatch(conn, 0, ids)); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(ids[1:3], lost) || slices.Contains(ids, uuid.Nil) {
		t.Errorf("got IDs %v, want five that include %v", ids, lost)
	}
}
