package management

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
)

func quotaRoutes() []Route {
	return []Route{
		{"GET", anApp + "/quota", Members, 0, (*call).showQuota, nil},
		{"PUT", anApp + "/quota", Members, 0, (*call).setQuota, nil},
		{"GET", anApp + "/quota/users/{who}", Members, 0, (*call).showUserUsage, nil},
	}
}

func quotaDescriptions() []wire.Description {
	const quota = `{"data": {"bytes": 1073741824, "userBytes": 10485760, "used": 52100, "usedByFiles": 40000, "counting": false}}`
	return []wire.Description{
		{Routes: on(get, anApp+"/quota"), Response: quota, Doc: "Returns the storage quotas and usage of an application, in bytes. " +
			"A quota of 0 is unlimited. While `counting` is true, usage is incomplete and quotas are not enforced."},
		{Routes: on(put, anApp+"/quota"), Body: `{"bytes": 1073741824, "userBytes": 10485760}`, BodyRequired: true, Response: quota,
			Doc: "Updates the storage quotas of an application. Omitted quotas are unchanged, and 0 removes a quota. Only the superuser can set `bytes`."},
		{Routes: on(get, anApp+"/quota/users/{who}"), Response: `{"data": {"used": 52100}}`,
			Doc: "Returns the number of bytes that count against the storage quota of one user."},
	}
}

// quotaResponse is the representation of an application's quotas and usage.
type quotaResponse struct {
	Bytes       int64 `json:"bytes"`
	UserBytes   int64 `json:"userBytes"`
	Used        int64 `json:"used"`
	UsedByFiles int64 `json:"usedByFiles"`
	Counting    bool  `json:"counting"`
}

// initializeApplication stores the initial quota and the default roles of the application in the
// path, unless it has been used before.
func (c *call) initializeApplication() error {
	return c.dir.Initialize(c.Req.Context(), &c.app.Application.Application, c.app.Number)
}

func (c *call) showQuota() (*wire.Response, error) {
	if err := c.initializeApplication(); err != nil {
		return nil, err
	}
	var quota quotaResponse
	err := c.withView(c.app.Number, func(v *storage.View) error {
		u, enabled, err := storage.ReadUsage(v, c.app.Number)
		quota = quotaResponse{Bytes: u.Quota, UserBytes: u.UserQuota, Used: u.Bytes, UsedByFiles: u.FileBytes, Counting: !enabled || u.Counting()}
		return err
	})
	if err != nil {
		return nil, err
	}
	return wire.Management(c.Req.Action()+" quota").Field("data", quota), nil
}

func (c *call) setQuota() (*wire.Response, error) {
	body, err := c.Req.Object()
	if err != nil {
		return nil, err
	}
	op, err := parseQuota(body)
	if err != nil {
		return nil, err
	}
	var changes []string
	if op.Bytes != nil {
		changes = append(changes, fmt.Sprint("bytes=", *op.Bytes))
	}
	if op.UserBytes != nil {
		changes = append(changes, fmt.Sprint("userBytes=", *op.UserBytes))
	}
	c.Req.Audit.Detail = strings.Join(changes, " ")
	if op.Bytes != nil && c.Req.Principal.Kind != auth.Superuser {
		return nil, fault.New(fault.ForbiddenOperation, `only the superuser can set the application's quota ("bytes")`)
	}
	if err := c.initializeApplication(); err != nil {
		return nil, err
	}
	if _, err := c.proposeInApplication(op); err != nil {
		return nil, err
	}
	return c.showQuota()
}

// parseQuota parses the body of a request that changes quotas. A null value removes a quota.
func parseQuota(body jsontext.Value) (op command.SetQuota, err error) {
	for key, value := range body.Members() {
		if strings.EqualFold(key, "access_token") {
			continue
		}
		if err := fault.CheckKnown("quota", key, "bytes", "userBytes"); err != nil {
			return op, err
		}
		var n int64
		if string(value) != "null" {
			if n, err = strconv.ParseInt(string(value), 10, 64); err != nil || n < 0 || n > entity.MaxQuota {
				return op, illegalArgument("quota %s must be an integer between 0 and %d", key, int64(entity.MaxQuota))
			}
		}
		if key == "bytes" {
			op.Bytes = &n
		} else {
			op.UserBytes = &n
		}
	}
	return op, nil
}

func (c *call) showUserUsage() (*wire.Response, error) {
	if err := c.initializeApplication(); err != nil {
		return nil, err
	}
	user, err := c.dir.FindAccount(c.Req.Context(), c.app.Number, c.segment("who"))
	if err != nil {
		return nil, err
	}
	if user == nil {
		return nil, fault.New(fault.ServiceResourceNotFound, "user %q not found", fault.Ellipsize(c.segment("who"), 100))
	}
	var used int64
	err = c.withView(c.app.Number, func(v *storage.View) (err error) {
		used, err = storage.ReadUserUsage(v, c.app.Number, user.ID)
		return err
	})
	if err != nil {
		return nil, err
	}
	return wire.Management("get user usage").Field("data", map[string]int64{"used": used}), nil
}
