package server

import (
	"bytes"
	"context"
	"fmt"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/entity"
)

type repairParams struct {
	AcceptDataLoss bool `json:"acceptDataLoss,omitempty" doc:"carry out the repair instead of only describing it"`
	Empty          bool `json:"empty,omitempty" doc:"recreate the partition without its data, if no usable replica exists"`
}

// repair handles POST /system/cluster/repair/{partition}.
func (s *Server) repair(c *route.Call) (*wire.Response, error) {
	p, err := partitionParam(c)
	if err != nil {
		return nil, err
	}
	if body, err := c.Req.Body(); err != nil {
		return nil, err
	} else if len(bytes.Trim(body, "{} \t\r\n")) > 0 {
		return nil, fault.New(fault.IllegalArgument, "body must be empty; acceptDataLoss and empty are query parameters")
	}
	var opts node.RepairOptions
	if opts.AcceptDataLoss, err = boolParam(c, "acceptDataLoss"); err != nil {
		return nil, err
	}
	if opts.Empty, err = boolParam(c, "empty"); err != nil {
		return nil, err
	}
	c.Req.Audit.Detail = fmt.Sprintf("acceptDataLoss=%t empty=%t", opts.AcceptDataLoss, opts.Empty)
	ctx, cancel := context.WithTimeout(c.Req.StreamContext(), node.RepairTimeout)
	defer cancel()
	plan, err := s.Node.Repairer().Repair(ctx, p, opts)
	if err != nil {
		return nil, err
	}
	return wire.Management("repair partition").Field("data", plan), nil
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
