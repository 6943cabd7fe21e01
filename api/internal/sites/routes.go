package management

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/wire"
)

const siteHosts = system + "/hosts"

func siteRoutes() []Route {
	return []Route{
		{"GET", anApp + "/site", Members, 0, (*call).showSite, nil},
		{"PUT", anApp + "/site", Members, upload, (*call).deploySite, nil},
		{"DELETE", anApp + "/site", Members, 0, (*call).removeSite, nil},
		{"POST", anApp + "/site/rollback", Members, 0, (*call).rollBackSite, nil},
		{"GET", siteHosts, Superuser, 0, (*call).listHosts, nil},
		{"PUT", siteHosts + "/{host}", Superuser, 0, (*call).approveHost, nil},
		{"DELETE", siteHosts + "/{host}", Superuser, 0, (*call).revokeHost, nil},
	}
}

func siteDescriptions() []wire.Description {
	const release, host = `{"data": {"active": 2}}`, `{"data": {"host": "app.example.org"}}`
	return []wire.Description{
		{Routes: on(get, anApp+"/site"), Doc: "Returns the releases and host names of an application's static site. `active` is 0 if there are no releases. " +
			"`baseUrl` is the configured URL of the API, if any, whose scheme and port the site shares.",
			Response: `{"data": {"active": 2, "hosts": ["app.example.org"], "baseUrl": "https://api.example.org", "releases": [{"number": 2, "deployed": 1797634290000, "files": 12, "size": 52100}]}}`},
		{Routes: on(put, anApp+"/site"), Doc: "Deploys a static site, and atomically activates the new release. The body is a tar archive, optionally compressed with gzip.", Response: release},
		{Routes: on(remove, anApp+"/site"), Doc: "Deletes all releases of a site. Its host names remain approved.", Response: `{"data": {"active": 0}}`},
		{Routes: on(post, anApp+"/site/rollback"), Doc: "Activates a stored release of a site.", Response: release,
			Query: []wire.Parameter{{"release", "2", "number of the release; by default, the release that the active one replaced"}}},
		{Routes: on(get, siteHosts), Doc: "Lists the approved and revoked host names of all sites.",
			Response: `{"data": [{"host": "app.example.org", "application": "acme/shop", "applicationId": ` + anID + `, "revoked": false, "modified": 1797634290000}]}`},
		{Routes: on(put, siteHosts+"/{host}"), Doc: "Approves a host name for the site of an application. The name then no longer serves the API or the portal.",
			Body: `{"application": "acme/shop"}`, BodyRequired: true, Response: host},
		{Routes: on(remove, siteHosts+"/{host}"), Doc: "Revokes the host name of a site. The name then serves nothing.", Response: host,
			Query: []wire.Parameter{{"forget", "true", "also release the name, so that it serves the API or can be approved for another application"}}},
	}
}

func (c *call) showSite() (*wire.Response, error) {
	site, err := c.Sites.Describe(c.Req.Context(), &c.app.Application)
	if err != nil {
		return nil, err
	}
	return wire.Management("get site").Field("data", site), nil
}

func (c *call) deploySite() (*wire.Response, error) {
	if err := c.initializeApplication(); err != nil {
		return nil, err
	}
	number, err := c.Sites.Deploy(c.Req, &c.app.Application, c.proposeInApplication)
	return c.releaseResponse("deploy site", number, err)
}

func (c *call) rollBackSite() (*wire.Response, error) {
	text, err := c.Req.Param("release")
	if err != nil {
		return nil, err
	}
	var number uint64
	if text != "" || c.Req.HasQuery("release") {
		if number, err = strconv.ParseUint(text, 10, 63); err != nil || number == 0 {
			return nil, illegalArgument("release must be a positive integer (got %.40q)", text)
		}
	}
	number, err = c.Sites.RollBack(number, c.proposeInApplication)
	return c.releaseResponse("roll back site", number, err)
}

func (c *call) removeSite() (*wire.Response, error) {
	return c.releaseResponse("remove site", 0, c.Sites.Remove(c.proposeInApplication))
}

func (c *call) releaseResponse(action string, active uint64, err error) (*wire.Response, error) {
	if err != nil {
		return nil, err
	}
	if active != 0 {
		c.Req.Audit.Detail = fmt.Sprintf("release %d", active)
	}
	return wire.Management(action).Field("data", map[string]uint64{"active": active}), nil
}

func (c *call) listHosts() (*wire.Response, error) {
	hosts, err := c.Sites.ListHosts(c.Req.Context())
	if err != nil {
		return nil, err
	}
	return wire.Management("get hosts").Field("data", hosts), nil
}

func (c *call) approveHost() (*wire.Response, error) {
	name, err := c.Req.Param("application")
	if err != nil {
		return nil, err
	}
	org, app, _ := strings.Cut(name, "/")
	if org == "" || app == "" {
		return nil, illegalArgument("application must have the form ORG/APP (got %.100q)", name)
	}
	if c.app, err = c.dir.Application(c.Req.Context(), org, app); err != nil {
		return nil, err
	}
	host, err := c.Sites.ApproveHost(c.Req, c.segment("host"), &c.app.Application, c.proposeInRegistry)
	return hostResponse("approve host", host, err)
}

func (c *call) revokeHost() (*wire.Response, error) {
	forget, err := strconv.ParseBool(c.Req.Query("forget"))
	if err != nil && c.Req.HasQuery("forget") {
		return nil, illegalArgument("forget must be true or false (got %.40q)", c.Req.Query("forget"))
	}
	if forget {
		c.Req.Audit.Detail = "forget"
	}
	host, err := c.Sites.RevokeHost(c.segment("host"), forget, c.proposeInRegistry)
	return hostResponse("revoke host", host, err)
}

func hostResponse(action, host string, err error) (*wire.Response, error) {
	if err != nil {
		return nil, err
	}
	return wire.Management(action).Field("data", map[string]string{"host": host}), nil
}
