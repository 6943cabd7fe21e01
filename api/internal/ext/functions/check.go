package functions

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/record"
	"github.com/trellisdb/trellis/storage/tables"
)

// bundleCheck compares a valid bundle with the active deployment.
type bundleCheck struct {
	Changed   bool       `json:"changed" doc:"whether the code or the source map differs from the active deployment"`
	Number    uint64     `json:"number" doc:"number of the most recent deployment"`
	Functions []Function `json:"functions" doc:"functions of the bundle"`
	Previous  []Function `json:"previous" doc:"functions of the active deployment"`
}

// checkBundle validates a bundle without deploying it. It has its own route, because an earlier
// release would ignore a dryRun parameter and deploy the bundle.
func (s *Service) checkBundle(c *route.Call) (*wire.Response, error) { return s.submit(c, true) }

func compareDeployment(c *route.Call, op *command.Deploy) (*wire.Response, error) {
	check, size := bundleCheck{Functions: describeManifest(&op.Manifest)}, len(record.Append(nil, &op.Manifest))
	err := c.Read(c.App.Number, func(v *storage.View) error {
		header, _, err := tables.Deployment.In(c.App.Number).Get(v)
		if err != nil {
			return err
		}
		manifest, _, err := tables.Manifest.In(c.App.Number).Get(v)
		if err != nil {
			return err
		}
		size += len(record.Append(nil, &manifest))
		b, err := readBundle(v, c.App.Number)
		check.Number, check.Previous = header.Number, describeManifest(&manifest)
		check.Changed = b.Code != string(op.Code) || b.SourceMap != string(op.SourceMap)
		return err
	})
	if err != nil {
		return nil, err
	}
	return escapedResponse(c.Req, "check functions", check, size)
}
