package functions_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

const linkFunctions = `
const attempt = async f => { try { return await f() } catch (error) { return error.message } }
const linksOf = async app => ({
  app: await attempt(() => app.url + '/'),
  file: await attempt(() => app.collection('tickets').fileUrl('first')),
  signed: await attempt(async () => (await app.collection('tickets').signFileUrl('first')).url),
})
export const links = action(ctx => (JSON.stringify(ctx), linksOf(ctx.app)))
export const store = action(async ctx => ctx.collection('links').create(await linksOf(ctx.app)))
export const asClient = endpoint({allow: 'anyone'}, async (ctx, request) => Response.json({data: await linksOf(ctx.client(await request.text()))}))`

func TestFunctionsReturnPublicFileURLs(t *testing.T) {
	const local, public, custom = "http://localhost:8123", "https://api.example.org/v1", "https://acme.example.org"
	for _, c := range []struct{ name, functions, server, organization, want string }{
		{name: "unknown"},
		{name: "development", functions: local, want: local},
		{name: "server", functions: local, server: public, want: public},
		{name: "organization", server: public, organization: custom, want: custom},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Config: func(config *server.Config) {
				config.Functions.BaseURL = c.functions
				config.API.BaseURL = c.server
			}}))
			if c.organization != "" {
				s.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/config", Token: s.Super, Body: apitest.Object{"usergrid.api.url.base": c.organization}})
			}
			s.Deploy(resttest.Actor + linkFunctions)
			s.OK(s.Eval("act", "await ctx.collection('tickets').createWithFile({name: 'first'}, new Blob(['Row 1']))"))
			s.OK(s.Eval("write", "await ctx.schedule(store)"))
			s.WaitForQueue(0)
			asClient := apitest.Call{Method: "PUT", Path: resttest.ShopPath + "/_functions/asClient", Type: "text/plain", Body: s.LeeToken}
			for caller, links := range map[string]any{
				"action":   s.OK(resttest.FunctionCall(s.AdminToken, "links", "{}")).Get("data"),
				"schedule": s.AsAdmin("GET", "/links", nil).Get("entities", 0),
				"client":   s.OK(asClient).Get("data"),
			} {
				for _, name := range []string{"app", "file", "signed"} {
					link, _ := links.(apitest.Object)[name].(string)
					path, hasBase := strings.CutPrefix(link, c.want+resttest.ShopPath+"/")
					switch {
					case c.want == "" && strings.Contains(link, "--base-url"):
					case !hasBase:
						t.Errorf("%s: got the %s link %q, want the base URL %q", caller, name, link, c.want)
					case name != "app" && s.AsAdmin("GET", "/"+path, nil).Text != "Row 1":
						t.Errorf("%s: the %s link %q does not return the file", caller, name, link)
					}
				}
			}
		})
	}
}
