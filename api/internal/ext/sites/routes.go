package sites

import (
	"fmt"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// Routes returns the routes that deploy sites and approve their host names.
func (s *Service) Routes() []route.Route {
	placeholders := map[string]string{"host": "host name of a site"}
	return []route.Route{{
		Pattern: "GET " + route.App + "/site", Handle: s.showSite, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Returns the releases and host names of an application's static site. `active` is 0 if there are no releases. " +
			"`baseUrl` is the configured URL of the API, if any, whose scheme and port the site shares.",
		Response: route.Result[Site]{},
	}, {
		Pattern: "POST " + route.App + "/site/releases", Handle: s.stageRelease, Needs: route.AppData, BodyBytes: route.LargeBody,
		Allow: route.Members | route.APIKeys, Audit: "site.upload", Flags: route.Upload,
		Doc: "Uploads an inactive release for a deployment, and replaces any earlier one. The body is a tar archive, optionally compressed with gzip. " +
			"If the active or the inactive release has the same files, the response has its number.",
		Request: route.Media("application/x-tar", "application/gzip"), Response: route.Result[stagedRelease]{},
	}, {
		Pattern: "POST " + route.App + "/site/check", Handle: s.checkSite, Needs: route.AppData, BodyBytes: route.LargeBody,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited, Flags: route.Upload,
		Doc:     "Validates the archive of a site and compares its files with the active release, without deploying it.",
		Request: route.Media("application/x-tar", "application/gzip"), Response: route.Result[siteCheck]{},
	}, {
		Pattern: "DELETE " + route.App + "/site", Handle: removeSite, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "site.undeploy", Flags: route.OpaqueBody,
		Doc: "Deletes all releases of a site. Its host names remain approved.", Response: route.Result[activeRelease]{},
	}, {
		Pattern: "POST " + route.App + "/site/rollback", Handle: rollBackSite, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "site.rollback", Flags: route.OpaqueBody,
		Doc:    "Activates a stored release of a site.",
		Params: rollbackParams{}, Response: route.Result[activeRelease]{},
	}, {
		Pattern: "GET /system/hosts", Handle: s.listHosts, Allow: route.Superuser, Audit: route.NotAudited,
		Doc: "Lists the approved and revoked host names of all sites.", Response: route.List[HostInfo]{},
	}, {
		Pattern: "PUT /system/hosts/{host}", Handle: s.approveHost, Allow: route.Superuser, Audit: "host.approve",
		Doc:          "Approves a host name for the site of an application. The name then no longer serves the API or the portal.",
		Placeholders: placeholders,
		Request:      route.Form(hostRequest{}), Response: route.Result[hostReference]{},
		Example: `{"application": "acme/shop"}`,
	}, {
		Pattern: "DELETE /system/hosts/{host}", Handle: s.revokeHost, Allow: route.Superuser, Audit: "host.revoke",
		Doc: "Revokes the host name of a site. The name then serves nothing.", Placeholders: placeholders,
		Params: revokeParams{}, Response: route.Result[hostReference]{},
	}}
}

func rollBackSite(c *route.Call) (*wire.Response, error) {
	text, err := c.Req.Param("release")
	if err != nil {
		return nil, err
	}
	var number uint64
	if text != "" || c.Req.HasQuery("release") {
		if number, err = strconv.ParseUint(text, 10, 63); err != nil || number == 0 {
			return nil, fault.New(fault.IllegalArgument, "release must be a positive integer (got %.40q)", text)
		}
	}
	out, err := c.ProposeIn(c.App.Number, 0, command.RollBackSite{Release: number})
	return releaseResponse(c, "roll back site", out.Handled, err)
}

func removeSite(c *route.Call) (*wire.Response, error) {
	return releaseResponse(c, "remove site", 0, c.Apply(command.RemoveSite{}))
}

func releaseResponse(c *route.Call, action string, active int, err error) (*wire.Response, error) {
	if err != nil {
		return nil, err
	}
	if active != 0 {
		c.Req.Audit.Detail = fmt.Sprintf("release %d", active)
	}
	return wire.Management(action).Field("data", activeRelease{Active: active}), nil
}

func hostResponse(action, host string, err error) (*wire.Response, error) {
	if err != nil {
		return nil, err
	}
	return wire.Management(action).Field("data", hostReference{Host: host}), nil
}
