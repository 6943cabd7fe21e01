package functions

import (
	"context"
	"math"

	"github.com/trellisdb/trellis/api/internal/background"
	"github.com/trellisdb/trellis/api/internal/route"
	"github.com/trellisdb/trellis/storage/entity"
)

// Routes returns the routes that call, deploy and inspect functions.
func (s *Service) Routes() []route.Route {
	const aDeployment = `"number": 1, "deployed": 1700000000000, "functions": [{"name": "order", "kind": "mutation", "allow": "users", "args": {}, "cron": "0 3 * * *"}, ` +
		`{"name": "report", "kind": "query", "allow": ["staff"]}, {"name": "check", "kind": "before", "collection": "orders"}]`
	return []route.Route{{
		Pattern: "POST " + route.InApp + "/_functions/{name}", Handle: s.serve, BodyBytes: maxBody,
		Allow: route.CheckedByHandler | route.AllClients, Audit: route.NotAudited,
		Flags: route.AppTraffic | route.CallsFunction | route.Conditional,
		Doc: "Calls a function. The body holds its arguments, and `data` holds its result; both can be any JSON value. The function's " +
			"`allow` option decides who may call it.",
		Example:  `{"item": "lamp", "count": 1} [] "" 0.5 true null`,
		Response: `{"data": {}} {"data": []} {"data": ""} {"data": 0.5} {"data": true} {"data": null}`, Entities: true,
	}, {
		Pattern: "GET,PUT,DELETE " + route.InApp + "/_functions/{name}", Handle: s.serve, BodyBytes: maxBody,
		Allow: route.CheckedByHandler | route.AllClients, Audit: route.NotAudited,
		Flags: route.AppTraffic | route.CallsFunction | route.Conditional,
		Doc: "Calls an endpoint function. An endpoint accepts any method, also at the paths below its name, gets the raw body and " +
			"decides the response.",
		Content: "*/*",
	}, {
		Pattern: "GET " + route.App + "/functions", Handle: s.showDeployment, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Returns the deployed functions of an application, with their code.",
		Response: `{"data": {` + aDeployment + `, "code": "…", "sourceMap": "…"}}`,
	}, {
		Pattern: "PUT " + route.App + "/functions", Handle: s.deploy, Needs: route.AppData, BodyBytes: route.LargeBody,
		Allow: route.Members | route.APIKeys, Audit: "functions.deploy", Flags: route.OpaqueBody,
		Doc:     "Deploys functions. The code is one ES module that imports only `trellis`. It atomically replaces the previous deployment.",
		Example: `{"code": "import { query } from 'trellis'; export const hello = query(() => 'Hello')", "sourceMap": ""}`, BodyRequired: true,
		Response: `{"data": {` + aDeployment + `}}`,
	}, {
		Pattern: "DELETE " + route.App + "/functions", Handle: s.undeploy, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "functions.undeploy", Flags: route.OpaqueBody,
		Doc: "Deletes the deployed functions of an application.", Response: `{"data": {"number": 2}}`,
	}, {
		Pattern: "GET " + route.App + "/functions/calls", Handle: s.listCalls, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Lists the queued and failed function calls. The function of an email is `_email`.",
		Query: []route.Parameter{
			{"state", "failed", "return only the calls in this state: waiting, retrying or failed"},
			{"limit", "100", "maximum number of calls, from 1 to 1000"},
			{"cursor", "", "cursor of the previous page"},
		},
		Response: `{"data": [{"id": ` + route.ExampleID + `, "function": "sendReceipt", "state": "retrying", "due": 1700000000000, "attempts": 1, "lastError": "…"}], "cursor": "…"}`,
	}, {
		Pattern: "POST " + route.App + "/functions/calls/{call}/retry", Handle: changeCall, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "functions.call.retry", Flags: route.OpaqueBody,
		Doc:      "Runs a retrying or failed call now. A failed call gets all of its attempts again.",
		Response: `{"data": {"id": ` + route.ExampleID + `}}`,
	}, {
		Pattern: "DELETE " + route.App + "/functions/calls/{call}", Handle: changeCall, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "functions.call.delete", Flags: route.OpaqueBody,
		Doc:      "Deletes a call. Deleting the queued call of a cron schedule skips that time.",
		Response: `{"data": {"id": ` + route.ExampleID + `}}`,
	}, {
		Pattern: "GET " + route.App + "/functions/secrets", Handle: s.listSecrets, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Lists the names of the secrets of an application's functions.", Response: `{"data": ["STRIPE"]}`,
	}, {
		Pattern: "PUT " + route.App + "/functions/secrets/{name}", Handle: s.setSecret, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "functions.secret.set", Flags: route.OpaqueBody,
		Doc:     "Sets a secret for actions and endpoints. Its value is never returned.",
		Example: `{"value": "whsec_…"}`, BodyRequired: true,
	}, {
		Pattern: "DELETE " + route.App + "/functions/secrets/{name}", Handle: s.deleteSecret, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "functions.secret.delete", Flags: route.OpaqueBody,
		Doc: "Deletes a function secret.",
	}, {
		Pattern: "GET " + route.App + "/functions/logs", Handle: s.functionLogs, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Lists recent function runs on all nodes, oldest first. `unreachable` lists the nodes that did not respond.",
		Query: []route.Parameter{
			{"function", "order", "return only the runs of this function"},
			{"since", "1700000000000", "return the oldest runs that ended at or after this time, instead of the newest runs"},
			{"limit", "100", "maximum number of runs, from 1 to 1000"},
		},
		Response: `{"data": [{"id": ` + route.ExampleID + `, "time": 1700000000000, "node": "node-1", "function": "order", "kind": "mutation", "caller": "user:ana", "outcome": "failed", "durationMs": 1.5, ` +
			`"attempts": 1, "error": "Error: …", "stack": "at order (index.ts:3:9)", "console": [{"level": "log", "text": "…"}]}], "unreachable": ["node-2"]}`,
	}}
}

// Tasks returns the kind of task that runs an application's queued calls. A step lasts for as long
// as the queue is in use, so it has no timeout and holds no worker. The service limits the
// concurrency itself.
func (s *Service) Tasks() []background.Kind {
	run := func(ctx context.Context, t *entity.Task, host background.Host) (background.Step, error) {
		host.Release()
		next := s.RunQueue(ctx, t.App, host.View)
		return background.Step{Finish: next.IsZero(), Idle: !next.IsZero(), NotBefore: next}, nil
	}
	return []background.Kind{{Name: entity.TaskCalls, Run: run, Timeout: math.MaxInt64 / 2, MaxAttempts: math.MaxInt}}
}
