// Package assets receives uploaded files, stores them in the cluster or in an object store, and
// serves them to clients. Files are streamed in chunks and never buffered in memory as a whole.
//
// # Uploads
//
// A [Spool] writes the request body to a temporary file and determines its size, checksum and media
// type. Once the body is complete, [Store.Put] either replicates it through Raft in chunks or sends
// it to the object store. At that point the blob belongs to no entity, and a cleanup task is
// scheduled to delete it. The caller then attaches the blob to an entity with a single command,
// which also cancels the task, so clients never see a partial file. The content of a small file is
// embedded in that command.
//
// # Downloads
//
// [Store.Open] reads the current file of an entity. It opens a new view for each chunk, so that a
// slow client does not keep a view open. The reader fails if the file is replaced during the
// download.
//
// # File URLs and thumbnails
//
// [Files.ServeURL] serves /{collection}/{entity}/_file to callers that may read the entity, and to
// requests with a signature from [Files.Subresource]. A [Thumbnailer] creates thumbnails on
// demand.
//
// The package also parses multipart forms and the Range and Accept headers, independently of the
// HTTP server library.
package assets
