package server

import (
	"context"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/entity"
)

// verifyRoutes returns the superuser's routes that compare replicas and handle their differences.
func (s *Server) verifyRoutes() []route.Route {
	placeholders := map[string]string{"partition": "number of the partition", "name": "name in the node's `savedStates`"}
	return []route.Route{{
		Pattern: "GET /system/cluster/verify/{partition}", Handle: s.verify, Allow: route.Superuser, Audit: "cluster.verify",
		Doc:          "Compares the data of all replicas of a partition. A replica that differs from a majority is saved and replaced.",
		Placeholders: placeholders, Response: route.Result[Verification]{},
	}, {
		Pattern: "POST /system/cluster/resolve/{partition}", Handle: s.resolve, Allow: route.Superuser, Audit: "cluster.resolve",
		Doc:          "Stops the replicas that are corrupt or differ from the one on the node `keep`, even if they are a majority.",
		Placeholders: placeholders, Params: resolveParams{}, Response: route.Result[[]node.ReplicaDigest]{},
	}, {
		Pattern: "GET /system/cluster/saved/{name}", Handle: s.sendSavedState, Allow: route.Superuser, Audit: "cluster.saved.download",
		Doc:          "Downloads the saved state of a deleted replica from the node that receives the request.",
		Placeholders: placeholders, Response: route.Media(backupType),
	}, {
		Pattern: "DELETE /system/cluster/saved/{name}", Handle: s.deleteSavedState, Allow: route.Superuser, Audit: "cluster.saved.delete",
		Doc:          "Deletes a saved state from the node that receives the request.",
		Placeholders: placeholders, Response: route.Envelope{},
	}}
}

// Verification is the response of GET /system/cluster/verify.
type Verification struct {
	Partition uint32               `json:"partition"`
	Agree     bool                 `json:"agree"`
	Replicas  []node.ReplicaDigest `json:"replicas"`
}

type resolveParams struct {
	Keep    string `json:"keep" example:"node-1" doc:"ID or name of the node whose state is correct"`
	Confirm bool   `json:"confirm,omitempty" doc:"unless true, the response only marks the replicas that would be rejected"`
}

// compareReplicas calls compare with the request's partition. It uses a separate timeout, because
// hashing can take longer than the request timeout.
func compareReplicas(c *route.Call, action string, compare func(context.Context, entity.Partition) (any, error)) (*wire.Response, error) {
	p, err := partitionParam(c)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(c.Req.StreamContext(), node.VerifyTimeout)
	defer cancel()
	data, err := compare(ctx, p)
	if err != nil {
		return nil, err
	}
	return wire.Management(action).Field("data", data), nil
}

func (s *Server) verify(c *route.Call) (*wire.Response, error) {
	return compareReplicas(c, "verify replicas", func(ctx context.Context, p entity.Partition) (any, error) {
		replicas, agree, err := s.Node.Verifier().Verify(ctx, p)
		return Verification{Partition: uint32(p), Agree: agree, Replicas: replicas}, err
	})
}

func (s *Server) resolve(c *route.Call) (*wire.Response, error) {
	confirmed, err := boolParam(c, "confirm")
	if err != nil {
		return nil, err
	}
	if c.Req.Query("keep") == "" {
		return nil, fault.New(fault.IllegalArgument, "keep must be the ID or name of a node")
	}
	keep, err := s.Node.FindMember(c.Req.Context(), c.Req.Query("keep"))
	if err != nil {
		return nil, err
	}
	c.Req.Audit.Detail = "keep=" + string(keep.ID) + " confirm=" + strconv.FormatBool(confirmed)
	return compareReplicas(c, "resolve replicas", func(ctx context.Context, p entity.Partition) (any, error) {
		return s.Node.Verifier().Resolve(ctx, p, keep.ID, confirmed)
	})
}

func (s *Server) sendSavedState(c *route.Call) (*wire.Response, error) {
	file, err := s.Node.Integrity().OpenSavedState(c.Segment("name"))
	if err != nil {
		return nil, err
	}
	return wire.Stream(backupType, file), nil
}

func (s *Server) deleteSavedState(c *route.Call) (*wire.Response, error) {
	if err := s.Node.Integrity().DeleteSavedState(c.Segment("name")); err != nil {
		return nil, err
	}
	return wire.Management("delete saved state").Field("status", "ok"), nil
}
