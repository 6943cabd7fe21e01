// Package importer locates the input files of an import, and buffers data from other systems until
// it is sent to the server. The programs trellis and trellis-import share it.
//
// Each source system has a package that reads its files and adds entities, edges and file
// attachments to a [Spool], using the types of package storage/transfer. The spool stores them on
// disk and returns them as export lines, in the order that an import requires. The packages for
// Parse and PocketBase run in trellis-import, which passes its spool on with [Convert]:
//
//	files → usergrid → Spool → lines → import
//	files → parse, pocketbase → Spool → conversion → Spool → lines → import
//
// As a result, errors in the input and the total number of lines are known before any data is
// imported.
package importer
