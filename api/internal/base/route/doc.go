// Package route defines the declaration of an API endpoint, and enforces its access policy.
//
// A feature returns a [Route] for each of its endpoints. The router, the forwarding of requests,
// the audit log and the OpenAPI document all read that declaration. For each request,
// [Resolver.Serve] looks up the names in the path, authorizes the caller and passes a [Call] to the
// route's handler.
//
// # Declaring a route
//
// The server does not start if a route lacks one of these fields:
//
//   - Pattern is the method and the path. [Org] and [App] start management paths, and [InApp]
//     starts the paths inside an application.
//   - Allow is one class of callers, such as [Members] or [Superuser], or below [InApp] also
//     [Public], [Users], [Permitted] or [FullAccess]. Add [APIKeys], [Actions] or [AnonymousUsers]
//     to admit those callers.
//   - Audit names the action, or is [NotAudited].
//   - Needs, only below [App], is [AppData] if the handler uses the application's partition, so
//     that other nodes forward the request. Otherwise, it is [Registry].
//   - Doc is the description, whose first sentence is the summary.
//   - Response is a value of the response's type, such as [Result], [List] or [Envelope].
//
// Each new placeholder needs a description in Placeholders. A route with a body needs Request and
// a valid Example, which TestRouteExamples sends as every kind of caller.
//
// Tenants choose the names below an application, so a fixed segment there must start with an
// underscore. A path for every collection, such as /items/_settings, is an entities.Subresource.
//
// # Writing a handler
//
// When the handler runs, the caller is authorized, and {org}, {app} and {user} in a management
// path are resolved to the fields Org, App and Admin of [Call]. Below [InApp], the application is
// Req.App instead, and a response starts with Req.Entities.
//
//   - Read input with [Call.Segment], Req.Query and Req.Object. The server rejects parameters and
//     top-level fields that Params and Request lack, unless the route has [Lenient] or
//     [AppTraffic]. The handler must validate the values, nested objects and a [LargeBody].
//   - Read data with [Call.Read], and write it with [Call.Apply], [Call.Propose] or package
//     records. These honor Idempotency-Key, and return a rejection as an error.
//   - Fail with fault.New. Package wire maps the code to a status, and any other error to 500.
//   - Call Req.Reserve before an allocation that grows with the input, and Req.Compute around
//     CPU-heavy code.
//   - Return entities only through package visible, never as stored JSON.
//   - Compare callers by Principal.Identity. Principal.ID is not unique, because any tenant can
//     create a user with any UUID.
//
// # Declaring types
//
// /openapi.json is generated from Params, Request and Response. Use the structs that the handler
// decodes and encodes; tests fail if a response has an undeclared field.
//
//   - A field is required unless its json tag has omitempty. A required parameter needs the tag
//     example.
//   - The tags doc, enum:"a,b", nullable:"true" and in:"header" describe a field.
//   - Embed [PageParams], [ConditionParams] or [DownloadParams] for the standard parameters.
//   - Embed [Envelope] for top-level fields other than data, and [Open] for arbitrary properties.
//   - Use [Entities] or [AppResult] for entities, and [Form] or [Media] for other content types.
package route
