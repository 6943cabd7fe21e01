package functions

import (
	"context"
	"math"

	"github.com/trellisdb/trellis/api/internal/base/background"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/storage/entity"
)

// Routes returns the routes that call and inspect functions.
func (s *Service) Routes() []route.Route {
	return []route.Route{{
		Pattern: "POST " + route.InApp + "/_functions/{name}", Handle: s.serve, BodyBytes: maxBody,
		Allow: route.CheckedByHandler | route.AllClients, Audit: route.NotAudited,
		Flags: route.AppTraffic | route.CallsFunction | route.Conditional,
		Doc: "Calls a function. The body holds its arguments, and `data` holds its result; both can be any JSON value. The function's " +
			"`allow` option decides who may call it.",
		Request: route.Any{}, Response: route.AppResult[route.Any]{},
		Example: `{"item": "lamp", "count": 1}`,
	}, {
		Pattern: "GET,PUT,DELETE " + route.InApp + "/_functions/{name}", Handle: s.serve, BodyBytes: maxBody,
		Allow: route.CheckedByHandler | route.AllClients, Audit: route.NotAudited,
		Flags: route.AppTraffic | route.CallsFunction | route.Conditional,
		Doc: "Calls an endpoint function. An endpoint accepts any method, also at the paths below its name, gets the raw body and " +
			"decides the response.",
		Request: route.Content{route.JSON: route.Any{}, "*/*": route.File{}}, Response: route.Media("*/*"),
	}, {
		Pattern: "GET " + route.App + "/functions", Handle: s.showDeployment, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:      "Returns the deployed functions of an application, with their code.",
		Response: route.Result[Bundle]{},
	}, {
		Pattern: "DELETE " + route.App + "/functions", Handle: s.undeploy, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "functions.undeploy", Flags: route.OpaqueBody,
		Doc:    "Deletes the deployed functions of an application. If they have queued calls, it requires `allowDestructive`.",
		Params: ConfirmationParams{}, Response: route.Result[deploymentReference]{},
	}, {
		Pattern: "GET " + route.App + "/functions/calls", Handle: s.listCalls, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:    "Lists the queued and failed function calls. The function of an email is `_email`.",
		Params: callsParams{}, Response: route.List[Call]{},
	}, {
		Pattern: "POST " + route.App + "/functions/calls/{call}/retry", Handle: changeCall, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "functions.call.retry", Flags: route.OpaqueBody,
		Doc:      "Runs a retrying or failed call now. A failed call gets all of its attempts again.",
		Response: route.Result[callReference]{},
	}, {
		Pattern: "DELETE " + route.App + "/functions/calls/{call}", Handle: changeCall, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "functions.call.delete", Flags: route.OpaqueBody,
		Doc:      "Deletes a call. Deleting the queued call of a cron schedule skips that time.",
		Response: route.Result[callReference]{},
	}, {
		Pattern: "GET " + route.App + "/functions/migrations", Handle: s.listMigrations, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Lists the data migrations of an application with their progress, in the order in which they run.", Response: route.List[Migration]{},
	}, {
		Pattern: "GET " + route.App + "/functions/secrets", Handle: s.listSecrets, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Lists the names of the secrets of an application's functions.", Response: route.List[string]{},
	}, {
		Pattern: "PUT " + route.App + "/functions/secrets/{name}", Handle: s.setSecret, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "functions.secret.set", Flags: route.OpaqueBody,
		Doc:     "Sets a secret for actions and endpoints. Its value is never returned.",
		Request: secretRequest{}, Response: route.Envelope{}, Example: `{"value": "whsec_…"}`,
	}, {
		Pattern: "DELETE " + route.App + "/functions/secrets/{name}", Handle: s.deleteSecret, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "functions.secret.delete", Flags: route.OpaqueBody,
		Doc: "Deletes a function secret.", Response: route.Envelope{},
	}, {
		Pattern: "GET " + route.App + "/functions/logs", Handle: s.functionLogs, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:    "Lists recent function runs on all nodes, oldest first. `unreachable` lists the nodes that did not respond.",
		Params: logsParams{}, Response: logsResponse{},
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
