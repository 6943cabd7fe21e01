package harness

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// ClusterView holds the fields of GET /system/cluster that the harness uses.
type ClusterView struct {
	Protocol   uint32
	Partitions []struct {
		Partition    int
		Replicas     []struct{ Node, Role string }
		Verification struct{ Mismatches int }
	}
}

// Roles returns the roles of a node's replicas of application partitions.
func (v ClusterView) Roles(node int) (roles []string) {
	for _, p := range v.Partitions {
		for _, r := range p.Replicas {
			if p.Partition > 0 && strings.HasPrefix(r.Node, fmt.Sprintf("node%d~", node)) {
				roles = append(roles, r.Role)
			}
		}
	}
	return roles
}

// ClusterView returns the first node's view of the cluster.
func (b *TestCluster) ClusterView() (ClusterView, error) {
	var v struct{ Data ClusterView }
	err := b.ClusterRequest(http.MethodGet, "", &v)
	return v.Data, err
}

// ClusterRequest sends a request for a path under /system/cluster to the first node.
func (b *TestCluster) ClusterRequest(method, path string, out any) error {
	return b.SuperuserRequest(b.Cluster.Addr(0), method, "/system/cluster"+path, out)
}

// SuperuserRequest sends a request without a body to the node at addr, as the superuser.
func (b *TestCluster) SuperuserRequest(addr, method, path string, out any) error {
	conn := client.NewConn(addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // no request is in flight
	return client.Target{Addr: addr}.CallWith(conn, method, path, nil, out, client.Basic(b.Superuser, b.Password))
}

// OperatorCall sends a request to the first node with a token of the superuser. A password would be
// hashed again after each change of the registry, which takes longer than a small move.
func (b *TestCluster) OperatorCall(method, path string, in, out any) error {
	conn := client.NewConn(b.Cluster.Addr(0), client.Timeout)
	defer conn.Close() //nolint:errcheck // no request is in flight
	if b.operator.Token == "" {
		if err := b.operator.SignIn(conn, b.Superuser, b.Password); err != nil {
			return err
		}
	}
	err := b.operator.Call(conn, method, path, in, out)
	if client.StatusOf(err) == http.StatusUnauthorized {
		b.operator.Token = "" // It has expired.
	}
	return err
}
