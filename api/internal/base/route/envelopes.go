package route

// Envelope describes the result of [wire.Management]. Embed it in a response with further fields.
type Envelope struct {
	Action    string `json:"action,omitempty" doc:"name of the operation"`
	Status    string `json:"status,omitempty" doc:"ok, if present"`
	Truncated bool   `json:"truncated,omitempty" doc:"whether the write or an earlier attempt succeeded, but its result is no longer completely available"`
	Timestamp int64  `json:"timestamp" doc:"time of the request, in Unix milliseconds"`
	Duration  int64  `json:"duration" doc:"processing time, in milliseconds"`
}

// Result describes an [Envelope] with the field "data".
type Result[T any] struct {
	Envelope
	Data T `json:"data"`
}

// List describes an [Envelope] whose field "data" is a list.
type List[T any] struct {
	Envelope
	Data   []T    `json:"data"`
	Count  int    `json:"count,omitempty" doc:"number of elements, if the operation reports it"`
	Cursor string `json:"cursor,omitempty" doc:"cursor for the next page, if there is one"`
	More   bool   `json:"more,omitempty" doc:"whether the list is incomplete"`
}

// Entities describes the result of [wire.Request.Entities].
type Entities struct {
	Action          string              `json:"action" doc:"name of the operation"`
	Application     string              `json:"application,omitempty" doc:"UUID of the application"`
	ApplicationName string              `json:"applicationName,omitempty" doc:"name of the application"`
	Organization    string              `json:"organization,omitempty" doc:"name of the organization"`
	Params          map[string][]string `json:"params" doc:"query parameters, without credentials"`
	Path            string              `json:"path,omitempty" doc:"path of the collection"`
	URI             string              `json:"uri,omitempty" doc:"URL of the collection"`
	Entities        []Entity            `json:"entities"`
	Cursor          string              `json:"cursor,omitempty" doc:"cursor for the next page, if there is one"`
	Count           int                 `json:"count,omitempty" doc:"number of entities"`
	Truncated       bool                `json:"truncated,omitempty" doc:"whether the write or an earlier attempt succeeded, but its result is no longer completely available"`
	Timestamp       int64               `json:"timestamp" doc:"time of the request, in Unix milliseconds"`
	Duration        int64               `json:"duration" doc:"processing time, in milliseconds"`
}

// AppResult describes [Entities] with the field "data".
type AppResult[T any] struct {
	Entities
	Data T `json:"data"`
}

// Entity describes the result of [wire.AppendEntity].
type Entity struct {
	Open
	UUID     string   `json:"uuid"`
	Type     string   `json:"type" doc:"singular name of the collection"`
	Created  int64    `json:"created,omitempty" doc:"creation time, in Unix milliseconds"`
	Modified int64    `json:"modified,omitempty" doc:"time of the last change, in Unix milliseconds"`
	Metadata Metadata `json:"metadata,omitzero"`
}

// Metadata describes the metadata of an [Entity].
type Metadata struct {
	Path        string            `json:"path,omitempty" doc:"path of the entity in the application"`
	ETag        string            `json:"etag,omitempty" doc:"version of the entity, for If-Match"`
	Sets        map[string]string `json:"sets,omitempty" doc:"paths of sets such as the permissions"`
	Collections Object            `json:"collections,omitempty" doc:"paths of related collections; for an application, its collections"`
	Connections map[string]string `json:"connections,omitempty" doc:"paths of outgoing connections, by verb"`
	Connecting  map[string]string `json:"connecting,omitempty" doc:"paths of incoming connections, by verb"`
	Distance    float64           `json:"distance,omitempty" doc:"distance from the location of within, in meters, or cosine distance from the vector of near"`
	Expand      Object            `json:"expand,omitempty" doc:"related entities that the parameter expand selects"`
	Role        string            `json:"role,omitempty" doc:"role in the team"`
	Cursor      string            `json:"cursor,omitempty" doc:"cursor for the entities after this one"`
	Truncated   bool              `json:"truncated,omitempty" doc:"whether properties were omitted, because they do not fit in the result, the application has moved or a retry no longer has them"`
}

// ItemError describes an array element or a selected entity that a bulk write has not written.
type ItemError struct {
	Index       *int   `json:"index,omitempty" doc:"zero-based position in the array"`
	UUID        string `json:"uuid,omitempty" doc:"entity that the query selected"`
	Error       string `json:"error" doc:"error code, or aborted if the request failed before this item"`
	Description string `json:"error_description"`
	Reason      string `json:"reason,omitempty" doc:"code of a hook's rejection"`
	Property    string `json:"property,omitempty" doc:"dotted path of the duplicate or invalid property"`
}

// EntityID identifies an entity.
type EntityID struct {
	UUID string `json:"uuid"`
}

// PartialResult is the result of a bulk write that has failed.
type PartialResult struct {
	Entities []EntityID  `json:"entities,omitempty" doc:"entities that a bulk write changed before it failed"`
	Errors   []ItemError `json:"errors,omitempty" doc:"items that a bulk write did not write"`
}

// Error describes the response to a request that failed.
type Error struct {
	PartialResult
	Error            string `json:"error" doc:"machine-readable error code"`
	ErrorDescription string `json:"error_description,omitempty" doc:"explanation for developers"`
	ErrorID          string `json:"error_id,omitempty" doc:"identifies the error in the server's log"`
	Exception        string `json:"exception,omitempty" doc:"name of the equivalent Usergrid exception"`
	Reason           string `json:"reason,omitempty" doc:"code with which a function or hook rejected the request"`
	Property         string `json:"property,omitempty" doc:"dotted path of the duplicate or invalid property"`
	Data             Object `json:"data,omitempty" doc:"the failed deployment, with its violations"`
	Operation        int    `json:"operation,omitempty" doc:"index of the batch operation that was rejected"`
	On               int    `json:"on,omitempty" doc:"index of the live query that was rejected"`
	Run              string `json:"run,omitempty" doc:"ID of the function run"`
	MFAToken         string `json:"mfa_token,omitempty" doc:"token with which to continue the sign-in"`
	Timestamp        int64  `json:"timestamp,omitempty" doc:"time of the request, in Unix milliseconds"`
	Duration         int64  `json:"duration,omitempty" doc:"processing time, in milliseconds"`
}

// CursorParams declares the parameter of a list whose pages have a fixed size.
type CursorParams struct {
	Cursor string `json:"cursor,omitempty" doc:"cursor of the previous page"`
}

// PageParams declares the parameters of a paginated list.
type PageParams struct {
	CursorParams
	Limit int `json:"limit,omitempty" doc:"maximum number of results, up to 1000"`
}

// ConditionParams declares the headers that [wire.Request.Condition] reads.
type ConditionParams struct {
	IfMatch     string `json:"If-Match,omitempty" in:"header" doc:"write only if the ETag is listed; * matches any"`
	IfNoneMatch string `json:"If-None-Match,omitempty" in:"header" doc:"the value * writes only if the target does not exist"`
}

// DownloadParams declares the headers of a file download.
type DownloadParams struct {
	Range           string `json:"Range,omitempty" in:"header" doc:"one range of bytes, such as bytes=0-99"`
	IfRange         string `json:"If-Range,omitempty" in:"header" doc:"ETag or date that the range requires"`
	IfNoneMatch     string `json:"If-None-Match,omitempty" in:"header" doc:"ETags of cached copies"`
	IfModifiedSince string `json:"If-Modified-Since,omitempty" in:"header" doc:"date of a cached copy"`
}
