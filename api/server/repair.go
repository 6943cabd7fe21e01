package server

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/entity"
)

type lossParams struct {
	AcceptDataLoss bool   `json:"acceptDataLoss,omitempty" doc:"carry out the change instead of only describing it"`
	Lost           string `json:"lost,omitempty" doc:"IDs or names of the nodes to remove because they are permanently lost, separated by commas"`
}

type repairParams struct {
	lossParams
	Keep  string `json:"keep,omitempty" doc:"ID or name of the node whose replica is kept; the partition may then have a leader"`
	Empty bool   `json:"empty,omitempty" doc:"recreate the partition without its data, if no usable replica exists"`
}

// repair handles POST /system/cluster/repair/{partition}.
func (s *Server) repair(c *route.Call) (*wire.Response, error) {
	if body, err := c.Req.Body(); err != nil {
		return nil, err
	} else if len(bytes.Trim(body, "{} \t\r\n")) > 0 {
		return nil, fault.New(fault.IllegalArgument, "body must be empty; the options are query parameters")
	}
	empty, err := boolParam(c, "empty")
	if err != nil {
		return nil, err
	}
	return s.rebuildPartition(c, "repair partition", node.RepairTimeout, node.RepairOptions{Empty: empty, Keep: c.Req.Query("keep")})
}

// restorePartition handles POST /system/cluster/restore/{partition}.
func (s *Server) restorePartition(c *route.Call) (*wire.Response, error) {
	body, err := c.Req.Upload(wire.UploadAny)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return s.rebuildPartition(c, "restore partition", node.RestoreTimeout, node.RepairOptions{Empty: true, Snapshot: body})
}

// rebuildPartition adds the request's [lossParams] to opts, and runs the repair.
func (s *Server) rebuildPartition(c *route.Call, action string, timeout time.Duration, opts node.RepairOptions) (*wire.Response, error) {
	p, err := partitionParam(c)
	if err != nil {
		return nil, err
	}
	if entity.FreshnessOf(c.Req.Context()).Stale && p != entity.System { // The caller was authenticated without a quorum.
		return nil, fault.New(fault.NoQuorum, `this node is not ready; if partition 0 has no leader, first run "trellis cluster repair 0"`)
	}
	opts.AcceptDataLoss, err = boolParam(c, "acceptDataLoss")
	if err != nil {
		return nil, err
	}
	opts.Lost = strings.FieldsFunc(c.Req.Query("lost"), func(r rune) bool { return r == ',' })
	c.Req.Audit.Detail = fmt.Sprintf("acceptDataLoss=%t empty=%t keep=%.100s lost=%.300s", opts.AcceptDataLoss, opts.Empty, opts.Keep, c.Req.Query("lost"))
	ctx, cancel := context.WithTimeout(c.Req.StreamContext(), timeout)
	defer cancel()
	plan, err := s.Node.Repairer().Repair(ctx, p, opts)
	if err != nil {
		return nil, err
	}
	return wire.Management(action).Field("data", plan), nil
}

func partitionParam(c *route.Call) (entity.Partition, error) {
	p, err := strconv.ParseUint(c.Segment("partition"), 10, 32)
	if err != nil {
		return 0, fault.New(fault.IllegalArgument, "partition must be a number (got %.100q)", c.Segment("partition"))
	}
	return entity.Partition(p), nil
}

// boolParam returns a query parameter, which is false by default.
func boolParam(c *route.Call, name string) (bool, error) {
	value, err := strconv.ParseBool(c.Req.Query(name))
	if err != nil && c.Req.HasQuery(name) {
		return false, fault.New(fault.IllegalArgument, "%s must be true or false (got %.100q)", name, c.Req.Query(name))
	}
	return value, nil
}
