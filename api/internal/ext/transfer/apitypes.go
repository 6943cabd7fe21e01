package transfer

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/storage/transfer"
)

// This file declares the parameters, requests and responses of the package's routes.

type csvOptions struct {
	Encoding  string `json:"encoding,omitempty" doc:"character encoding of an imported text file; by default UTF-8, or UTF-16 with a byte order mark"`
	Separator string `json:"separator,omitempty" doc:"field separator of a CSV file"`
	Decimal   string `json:"decimal,omitempty" doc:"decimal mark of a CSV file; a comma also selects semicolons as separators"`
}

type importRequest struct {
	csvOptions
	Collection string `json:"collection,omitempty" doc:"collection into which to import an uploaded file"`
	Format     string `json:"format,omitempty" enum:"csv,xlsx,json" doc:"format of that file"`
	Size       int64  `json:"size,omitempty" doc:"size of that file, in bytes"`
	FileName   string `json:"fileName,omitempty" doc:"name of that file"`
	Typed      bool   `json:"typed,omitempty" doc:"if false, import the undeclared columns of a table as strings"`
	Records    string `json:"records,omitempty" doc:"path of the array to import from a JSON object, such as data.items; * or posts.* for the members of an object; or a dot to import the object itself"`

	Sheet      string `json:"sheet,omitempty" doc:"name of the sheet, if a workbook has several"`
	Quoting    string `json:"quoting,omitempty" enum:"strict,none" doc:"whether a quoted cell may contain lines that look like rows, or quotation marks are ordinary characters"`
	HeaderLine uint64 `json:"headerLine,omitempty" doc:"line of the header, or 0 if the table has none"`
	LastLine   uint64 `json:"lastLine,omitempty" doc:"last line on which a row starts"`
	DateOrder  string `json:"dateOrder,omitempty" enum:"dmy,mdy,ymd" doc:"order of day, month and year"`
	TimeZone   string `json:"timeZone,omitempty" doc:"IANA time zone of the times that have no offset"`

	Columns   map[string]*string `json:"columns,omitempty" doc:"new name, name:type or :type of each column, or null to skip it"`
	Constants map[string]any     `json:"constants,omitempty" doc:"properties that every row gets"`
	DryRun    bool               `json:"dryRun,omitempty" doc:"check the file and produce a preview, but store nothing"`

	Key []string `json:"key,omitempty" doc:"uuid, or the properties of a unique key; a row updates the entity that has its key"`

	AllowRecreate bool `json:"allowRecreate,omitempty" doc:"with key, let a row that has a uuid create an entity, which restores a deleted one"`
	AllowStale    bool `json:"allowStale,omitempty" doc:"with key, let a row overwrite a change that is later than its column modified"`
	AllowWidening bool `json:"allowWidening,omitempty" doc:"let rows create users or groups with properties that users cannot write"`
}

type exportRequest struct {
	csvOptions
	Collection string `json:"collection"`
	Format     string `json:"format" enum:"csv,xlsx,json"`
	QL         string `json:"ql,omitempty" doc:"query that selects the entities and their columns"`
}

type credentialsParams struct {
	Credentials bool `json:"credentials,omitempty" doc:"include password hashes; superuser only"`
}

type downloadParams struct {
	credentialsParams
	Data        bool `json:"data,omitempty" doc:"if false, omit the files of entities"`
	Connections bool `json:"connections,omitempty" doc:"also export the connections of the collection, unless the format is json, csv or xlsx"`
	csvOptions
	Collection     string `json:"collection,omitempty" doc:"export only this collection"`
	Format         string `json:"format,omitempty" enum:"zip,ndjson,json,csv,xlsx" doc:"json, csv and xlsx contain only the entities of one collection"`
	QL             string `json:"ql,omitempty" doc:"with json, csv or xlsx, the query that selects the entities and their columns"`
	Q              string `json:"q,omitempty" doc:"alias of ql"`
	Query          string `json:"query,omitempty" doc:"alias of ql"`
	QueryStatement string `json:"queryStatement,omitempty" doc:"alias of ql"`
}

type importParams struct {
	credentialsParams
	Part    string `json:"part,omitempty" doc:"entities or edges; lines of other kinds are skipped"`
	Replace bool   `json:"replace,omitempty" doc:"replace existing entities and, from an export, the settings"`

	AllowWidening bool  `json:"allowWidening,omitempty" doc:"restore deleted users, permissions, memberships and team roles even without replace, and the open access of an export"`
	LastMigration int64 `json:"lastMigration,omitempty" doc:"value from the first response of the import; the request fails if the collection of an entity has been migrated since"`
}

type importSummary struct {
	transfer.Result
	LastMigration int64 `json:"lastMigration" doc:"identifies the application's latest migration when the import started"`
}

type filesParams struct {
	From int `json:"from,omitempty" doc:"number of the first file to list"`
}

type uploadParams struct {
	Offset int64 `json:"offset,omitempty" doc:"byte offset of the chunk within the file"`
}

// entityList is a list of jobs, files or errors.
type entityList[T any] struct {
	route.Envelope
	Application string `json:"application,omitempty" doc:"UUID of the application"`
	Entities    []T    `json:"entities"`
	Count       int    `json:"count"`
}

type (
	importResult  = route.Result[importSummary]
	lineErrorList = entityList[transfer.LineError]
)
