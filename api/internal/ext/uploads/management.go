package uploads

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Limits on one page of uploads.
const (
	defaultLimit = 100
	maxLimit     = 1000
	maxScanned   = 10_000 // number of uploads, including finished ones, after which a page ends early
)

// unfinishedUpload describes an upload to an administrator.
type unfinishedUpload struct {
	ID         string `json:"id" doc:"UUID of the upload"`
	Collection string `json:"collection"`
	FileName   string `json:"filename,omitempty"`
	Length     uint64 `json:"length" doc:"size of the whole file, in bytes"`
	Offset     uint64 `json:"offset" doc:"number of bytes stored"`
	Expires    int64  `json:"expires" doc:"Unix milliseconds"`
	User       string `json:"user,omitempty" doc:"UUID of the user who has created the upload, if any"`
	Client     string `json:"client" doc:"opaque identifier of the caller, or of a guest's address"`
}

func (h *handlers) managementRoutes() []route.Route {
	return []route.Route{{
		Pattern: "GET " + route.App + "/uploads", Handle: listUploads, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:    "Lists the unfinished resumable uploads of an application, oldest first. A page with a cursor can be empty.",
		Params: route.PageParams{}, Response: route.List[unfinishedUpload]{},
	}, {
		Pattern: "DELETE " + route.App + "/uploads/{upload}", Handle: h.deleteUpload, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "upload.delete",
		Doc:          "Deletes a resumable upload and frees its bytes. It never removes a file from an entity.",
		Placeholders: map[string]string{"upload": "UUID of the upload"}, Response: route.Envelope{},
	}}
}

// listUploads handles GET /management/orgs/{org}/apps/{app}/uploads.
func listUploads(c *route.Call) (*wire.Response, error) {
	if err := c.Req.CheckQuery("limit", "cursor"); err != nil { // An ignored filter would select too much.
		return nil, err
	}
	limit, from, err := parsePage(c.Req)
	if err != nil {
		return nil, err
	}
	list := []unfinishedUpload{}
	cursor := ""
	scanned := 0
	err = c.Read(c.App.Number, func(v *storage.View) error {
		return tables.Scan(v, tables.UploadOrder.In(c.App.Number), from, func(p entity.UploadPosition, _ struct{}) (bool, error) {
			if len(list) == limit || scanned == maxScanned {
				cursor = fmt.Sprintf("%d.%s", p.Expires, p.ID)
				return false, nil
			}
			scanned++
			u, _, err := tables.Uploads.In(c.App.Number).Get(v.Transient(), p.ID)
			if err != nil {
				return false, err
			}
			if tables.UploadState(&u) == tables.UploadUnfinished {
				list = append(list, describe(p.ID, &u))
			}
			return true, nil
		})
	})
	if err != nil {
		return nil, err
	}
	resp := wire.Management("get uploads").Field("data", list)
	if cursor != "" {
		resp.Field("cursor", cursor)
	}
	return resp, nil
}

// parsePage returns the size and the first position of the requested page.
func parsePage(req *wire.Request) (limit int, from entity.UploadPosition, err error) {
	limit = defaultLimit
	if req.HasQuery("limit") {
		limit, err = entities.StrictLimit(req.QueryAll("limit"), maxLimit)
	}
	cursor := req.Query("cursor")
	if err != nil || cursor == "" {
		return limit, from, err
	}
	digits, uuid, _ := strings.Cut(cursor, ".")
	expires, err := strconv.ParseUint(digits, 10, 63)
	id, isID := entity.ParseID(uuid)
	if err != nil || !isID {
		return 0, from, fault.New(fault.IllegalArgument, "cursor must come from an earlier page of uploads (got %.100q)", cursor)
	}
	return limit, entity.UploadPosition{Expires: expires, ID: id}, nil
}

func describe(id entity.ID, u *entity.Upload) unfinishedUpload {
	meta, _ := parseMetadata(u.Metadata) // The creation has validated it.
	d := unfinishedUpload{
		ID: id.String(), Collection: u.Collection, FileName: document.CleanFileName(meta.fileName),
		Length: u.Length, Offset: u.Offset, Expires: u.Expires, Client: u.Client.String(),
	}
	if u.Client == entity.UserClient(u.User) {
		d.User = u.User.String()
	}
	return d
}

// deleteUpload handles DELETE /management/orgs/{org}/apps/{app}/uploads/{upload}.
func (h *handlers) deleteUpload(c *route.Call) (*wire.Response, error) {
	id, _ := entity.ParseID(c.Segment("upload")) // No upload has the zero ID.
	var op command.Op = command.RecordNoOp{Code: fault.EntityNotFound, Message: "upload does not exist or has expired"}
	var exists bool
	err := c.Read(c.App.Number, func(v *storage.View) error {
		u, found, err := tables.Uploads.In(c.App.Number).Get(v, id)
		exists = found && !u.Removed
		return err
	})
	if err != nil {
		return nil, err
	}
	if exists {
		op = command.DeleteUpload{ID: id}
	}
	// Even a rejection is proposed, so that a retry gets the outcome of its first attempt.
	if err := c.Apply(op); err != nil {
		return nil, err
	}
	if exists {
		h.events.WithLabelValues(eventTerminated).Inc()
	}
	c.Req.Audit.Detail = id.String()
	return wire.Management("delete upload"), nil
}
