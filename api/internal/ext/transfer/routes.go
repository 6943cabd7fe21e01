package transfer

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/api/internal/ext/transfer/xlsx"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
)

// Routes returns the routes for exports and imports.
func (h *Handlers) Routes() []route.Route {
	const unsupported = "Not supported. Use `trellis export` instead of an export to S3."
	return []route.Route{{
		Pattern: "POST " + route.Org + "/export", Handle: rejectStoreJob, Flags: route.Lenient,
		Allow: route.Members | route.APIKeys, Audit: "export.create",
		Doc: unsupported, Response: route.Envelope{},
	}, {
		Pattern: "GET " + route.Org + "/export/{job}", Aliases: []string{route.Org + "/export/{job}/files"}, Handle: rejectStoreJob,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited, Flags: route.Lenient,
		Doc: unsupported, Response: route.Envelope{},
	}, {
		Pattern: "POST " + route.App + "/import", Handle: h.Import, Needs: route.AppData, BodyBytes: route.LargeBody,
		Allow: route.Members | route.APIKeys, Audit: "import.create",
		Doc:    "Imports up to 10000 lines of newline-delimited JSON. Use `trellis import` for files of any length.",
		Params: importParams{}, Request: route.Media("application/x-ndjson"), Response: importResult{},
		Example: `{"kind": "entity", "collection": "items", "uuid": "01a2b3c4-5e11-41e7-8000-0242ac110002", "created": 1797634290000, "data": {"name": "milk"}}`,
	}, {
		Pattern: "POST " + route.App + "/export", Aliases: []string{route.App + "/collection/{collection}/export"},
		Handle: rejectStoreJob, Needs: route.Registry, Allow: route.Members | route.APIKeys, Audit: "export.create",
		Flags: route.Lenient,
		Doc:   unsupported, Response: route.Envelope{},
	}, {
		Pattern: "GET " + route.App + "/imports", Handle: h.listImports, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Lists the imports of an application.", Response: entityList[JobStatus]{},
	}, {
		Pattern: "POST " + route.App + "/imports", Handle: h.startImport, Flags: route.Lenient, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "import.create",
		Doc: "Creates an import that waits for a file upload and then runs in the background. It requires `collection`, `format` " +
			"and `size`. If the file is ambiguous, the job fails before it stores anything, and names the field that it needs. " +
			"With `dryRun`, it stores nothing, and finishes with a `preview`. " +
			"Imports from S3 are not supported.",
		Request: importRequest{}, Response: entityList[JobStatus]{},
		Example: `{"collection": "items", "format": "csv", "size": 1024}`,
	}, {
		Pattern: "GET " + route.App + "/imports/{job}", Handle: h.showImport, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Returns the progress of an import.", Response: entityList[JobStatus]{},
	}, {
		Pattern: "GET " + route.App + "/imports/{job}/files", Handle: h.importFiles, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc:    "Returns the files of an import and their results.",
		Params: filesParams{}, Response: entityList[FileStatus]{},
	}, {
		Pattern: "GET " + route.App + "/imports/{job}/files/{file}", Handle: h.showImportFile, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Returns the files of an import and their results.", Response: entityList[FileStatus]{},
	}, {
		Pattern: "GET " + route.App + "/imports/{job}/files/{file}/errors", Handle: h.importErrors, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Lists the lines of a file that were not imported.", Response: lineErrorList{},
	}, {
		Pattern: "PUT " + route.App + "/imports/{job}/data", Handle: h.uploadImport, Needs: route.AppData,
		BodyBytes: route.LargeBody, Allow: route.Members | route.APIKeys, Audit: route.NotAudited, Flags: route.OpaqueBody,
		Doc:    "Uploads the file of an import, or a chunk of that file. The import starts when the last byte is received.",
		Params: uploadParams{}, Request: route.Media("application/octet-stream"), Response: entityList[JobStatus]{},
		Example: `{"name": "milk"}`,
	}, {
		Pattern: "GET " + route.App + "/exports", Handle: h.listFileExports, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Returns the progress of collection exports.", Response: entityList[JobStatus]{},
	}, {
		Pattern: "POST " + route.App + "/exports", Handle: h.startFileExport, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "export.create",
		Doc: "Exports the results of a query to a CSV, .xlsx or JSON Lines file, in the background. If `decimal` is a comma, a CSV file has " +
			"semicolons and decimal commas.",
		Request: exportRequest{}, Response: entityList[JobStatus]{},
		Example: `{"collection": "items", "format": "csv", "ql": "price < 4"}`,
	}, {
		Pattern: "GET " + route.App + "/exports/{job}", Handle: h.showFileExport, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: route.NotAudited,
		Doc: "Returns the progress of collection exports.", Response: entityList[JobStatus]{},
	}, {
		Pattern: "DELETE " + route.App + "/exports/{job}", Handle: h.deleteExport, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "export.delete",
		Doc: "Deletes an export and its file.", Response: route.Envelope{},
	}, {
		Pattern: "GET " + route.App + "/exports/{job}/data", Handle: h.downloadExport, Needs: route.AppData,
		Allow: route.Members | route.APIKeys, Audit: "export.download", Flags: route.Download,
		Doc:    "Downloads the file of an export. The file is available for one day after the export finishes.",
		Params: route.DownloadParams{}, Response: route.Media("text/csv", "application/x-ndjson", xlsx.MediaType),
	}, {
		Pattern: "GET " + route.InApp + "/export", Handle: h.exportApplication,
		Allow: route.FullAccess | route.APIKeys, Audit: "export.create", Flags: route.Download,
		Doc:    "Downloads all data of the application as newline-delimited JSON, or only the entities of one collection.",
		Params: downloadParams{}, Response: route.Media("application/zip", "application/x-ndjson", "text/csv", xlsx.MediaType),
	}}
}

// Details of the audit events of exports and imports.
const withHashes, withoutHashes = "with password hashes", "without password hashes"

// exportApplication streams all of an application's data, or the results of a query on one
// collection.
func (h *Handlers) exportApplication(c *route.Call) (*wire.Response, error) {
	if err := c.RejectUndeclared(); err != nil { // An ignored filter would export too much.
		return nil, err
	}
	switch format := rows.Format(strings.ToLower(c.Req.Query("format"))); format {
	case rows.JSON, rows.CSV, rows.XLSX:
		c.Req.Audit.Detail = withoutHashes
		return h.ExportQuery(c.Req, c.Req.App, c.Req.Query("collection"), format)
	case "", "zip", "ndjson":
		if (&entities.Params{URLQuery: c.Req}).Text() != "" {
			return nil, fault.New(fault.IllegalArgument, "a query requires the format json, csv or xlsx; other exports always include all entities")
		}
	default:
		return nil, fault.New(fault.IllegalArgument, "unknown export format %q; must be zip, ndjson, json, csv or xlsx", fault.Ellipsize(string(format), 20))
	}
	o, err := parseExportOptions(c)
	if err != nil {
		return nil, err
	}
	return h.Export(c.Req, c.Req.App, o)
}

// parseExportOptions returns the request's export options.
func parseExportOptions(c *route.Call) (o ExportOptions, err error) {
	collection := c.Req.Query("collection")
	o.NoData = c.Req.Query("data") == "false"
	o.Credentials, err = includeCredentials(c)
	if err != nil {
		return o, err
	}
	if collection == "" {
		return o, nil
	}
	t, err := schema.Of(collection)
	if err != nil {
		return o, err
	}
	o.Collection, o.Connections = t.Collection, c.Req.Query("connections") == "true"
	return o, nil
}

// includeCredentials reports whether the caller requested that password hashes be exported or
// imported. Only the superuser may request this.
func includeCredentials(c *route.Call) (bool, error) {
	if c.Req.Query("credentials") != "true" {
		c.Req.Audit.Detail = withoutHashes
		return false, nil
	}
	c.Req.Audit.Detail = withHashes
	if c.Req.Principal.Kind != auth.Superuser {
		return false, fault.New(fault.Unauthorized, "only the superuser may export or import credentials")
	}
	return true, nil
}
