package management

import (
	"encoding/json"
	"fmt"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// credentialsObject is the response body of the credentials endpoints.
type credentialsObject struct {
	ClientID     string `json:"client_id"`
	ClientSecret string `json:"client_secret"`
}

// applicationEntity returns the JSON representation of an application.
func applicationEntity(c *route.Call, a *directory.Application) (json.RawMessage, error) {
	var collections []storage.Collection
	var renames entity.Renames
	err := c.Read(a.Number, func(v *storage.View) (err error) {
		collections, err = storage.Collections(v, a.Number)
		if err == nil {
			renames, err = v.Renames(a.Number)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("list collections of application %s: %w", a.ID, err)
	}
	return directory.AppendApplicationEntity(nil, &a.Application, &a.Record, collections, renames, true)
}

func illegalArgument(format string, args ...any) error {
	return fault.New(fault.IllegalArgument, format, args...)
}
