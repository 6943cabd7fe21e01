package main

import (
	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/api/server"
)

// defaults holds the default settings of a server.
var defaults = server.DefaultSettings()

// derivedHelp is appended to the help text of a flag whose default depends on the memory budget.
const derivedHelp = "; 0 derives the size from the available memory"

const localWebhooksHelp = "allow webhook URLs on this machine, such as http://localhost:3000; use it only for development, because it applies to every organization"

// addServeFlags defines the flags of the serve command. Secrets have no flag, because other users
// of the machine can read command lines.
func addServeFlags(fs *pflag.FlagSet) {
	process := defaultProcess
	fs.String("config", "", "path of a YAML configuration file whose keys are the flag names")
	fs.String("data-dir", defaults.DataDir, "directory in which the node stores its data")
	fs.String("http-addr", defaults.HTTPAddr, "listen address of the REST API; with --domain, it serves local programs without TLS")
	fs.String("node-id", "", "name of this node, which is saved in the data directory (default: random)")
	fs.String("cluster-addr", defaults.ClusterAddr, "listen address for connections from other nodes")
	fs.String("gossip-addr", defaults.GossipAddr, "listen address of the gossip protocol, which nodes use to discover each other")
	fs.StringSlice("join", nil, "gossip addresses of other nodes in the cluster to join")
	fs.Int("bootstrap-expect", defaults.BootstrapExpect, "number of nodes required to bootstrap a new cluster")
	fs.String("cluster-advertise", "", "address at which other nodes reach --cluster-addr (default: --cluster-addr, with the advertised gossip host in place of a wildcard host)")
	fs.String("gossip-advertise", "", "address at which other nodes reach --gossip-addr (default: --gossip-addr)")
	fs.String("zone", "", "availability zone of this node; the replicas of a partition are spread across zones")
	fs.Duration("replace-after", defaults.ReplaceAfter, "time for which a node may be down before its replicas are rebuilt on other nodes")
	fs.Duration("shutdown-delay", process.ShutdownDelay, "time for which a clustered node fails /status but keeps serving after SIGTERM, so that load balancers can react")
	fs.Duration("purge-after", defaults.PurgeAfter, "retention period for the data of a deleted application or organization")
	fs.String("new-applications", defaults.NewApplications, "initial access mode of new applications: open (users have full access, as in Usergrid) or owner (users can see only their own entities); the default is owner on an exposed server")
	fs.Int64("new-application-quota-mb", defaults.NewQuotaMB, "storage quota of each new application, including sandboxes, in MiB; 0 means unlimited")
	fs.Bool("counters-zero-resets", defaults.ZeroResets, "reset a counter when an event increments it by 0; if false, such an event leaves the counter unchanged")
	fs.String("cluster-cert", "", "PEM file with the TLS certificate for connections between nodes; requires --cluster-key and --cluster-ca")
	fs.String("cluster-key", "", "PEM file with the private key for --cluster-cert")
	fs.String("cluster-ca", "", "PEM file with the certificate of the CA that signed the --cluster-cert of every node")
	fs.StringSlice("domain", nil, "public host names of the API; the node serves them over HTTPS with certificates from --acme-directory, whose terms of service you accept")
	fs.String("https-addr", defaults.HTTPS.Addr, "listen address for HTTPS with --domain")
	fs.String("redirect-addr", defaults.HTTPS.RedirectAddr, "listen address for ACME challenges and redirects to HTTPS with --domain")
	fs.String("acme-directory", defaults.HTTPS.Directory, "directory URL of the ACME certificate authority for --domain")
	fs.String("acme-ca", "", "PEM file with the certificates to trust for connections to --acme-directory (default: the system's)")
	fs.String("acme-email", "", "contact address of the ACME account (default: none)")
	fs.String("tls-cert", "", "PEM file with the TLS certificate chain for the REST API; requires --tls-key")
	fs.String("tls-key", "", "PEM file with the private key for --tls-cert")
	fs.Int("partitions", defaults.Partitions, "number of application partitions; for an existing cluster, it must match the number that the cluster was created with")
	fs.String("base-url", "", "public URL of the API, used for links in responses (default: derived from the first --domain, or from each request)")
	fs.StringSlice("allowed-origins", nil, "origins (https://HOST), in addition to the server's own, whose pages may authenticate with a password cached by the browser, and may manage a loopback server")
	fs.String("secret-key-file", "", "file with the keys that encrypt stored secrets, one per line, newest first (default: use the cluster secret)")
	fs.String("export-endpoint", "", "URL of the S3-compatible object store for exports and imports; each request specifies the bucket and the access keys")
	fs.String("export-region", "", "region of the object store at --export-endpoint (default: detected automatically)")
	fs.Bool("export-path-style", false, "use path-style instead of virtual-hosted-style bucket URLs for --export-endpoint")
	fs.Bool("export-any-endpoint", false, "allow export and import requests to specify any object store; this lets application administrators make the node connect to any address")
	fs.Bool("webhooks-allow-localhost", false, localWebhooksHelp)
	fs.Bool("functions", defaults.Functions, "allow the organizations in --functions-orgs to deploy and run functions")
	fs.Int("functions-emails-per-hour", defaults.FunctionsEmails, "emails that the functions of one organization may send per hour, counted on each node; further emails wait in the queue")
	fs.StringSlice("functions-orgs", nil, "names or UUIDs of the organizations that may run functions, or * for all (default: the first organization that was created in the cluster)")
	fs.Int("functions-mb", defaults.FunctionsMB, "memory for function runs, cached code and function logs, in MiB; one organization can use at most half"+derivedHelp)
	fs.Bool("functions-allow-private", false, "allow functions to fetch from loopback and private addresses; unsafe unless all deployed code is trusted")
	fs.StringSlice("trusted-proxies", nil, "addresses or CIDR networks of trusted proxies; the server honors their X-Forwarded-For, X-Forwarded-Proto and X-Forwarded-Host headers, and falls back to their Forwarded header")
	fs.String("pprof-addr", "", "loopback listen address of the pprof profiler (default: disabled)")
	fs.String("metrics-addr", "", "listen address that serves /metrics and the detailed /status without authentication, such as 127.0.0.1:8083 (default: only the superuser can read them, through the REST API)")
	fs.Int("cache-mb", defaults.CacheMB, "size of the block cache, in MiB"+derivedHelp)
	fs.Int("min-free-mb", defaults.MinFreeMB, "disk space to keep in reserve, in MiB; with less free space, the node rejects writes other than sign-ins, revocations and deletes")
	fs.Duration("changes-keep", defaults.ChangesKeep, "retention period of the change journal, from which disconnected live query clients resume")
	fs.Int("changes-mb", defaults.ChangesMB, "approximate size limit of each application's change journal, in MiB")
	fs.Duration("slow-query", defaults.SlowQuery, "log queries that take longer than this duration, with their plan but without their values; 0 disables the slow query log")
	fs.String("log-level", process.LogLevel, "minimum log level: debug, info, warn or error")
	fs.String("log-format", process.LogFormat, "log format: text or json")
	fs.Bool("portal", defaults.Portal, "serve the web portal at /portal/; if false, serve only the API")
	fs.Bool("log-requests", false, "log the ID, path, caller, status and duration of every request, but not its query string")
	fs.String("traces-to", "", "URL of an OpenTelemetry collector (OTLP over HTTP), such as http://127.0.0.1:4318 (default: tracing is disabled)")
	fs.Float64("traces-share", defaults.TraceSampleRatio, "fraction of requests to trace, from 0 to 1; a request that is part of a client's trace follows the client's sampling decision")

	fs.Int("max-asset-mb", defaults.Assets.MaxMB, "maximum size of a file uploaded to an entity, in MiB; larger files are discarded")
	fs.Int("thumbnail-cache-mb", defaults.Assets.ThumbnailCacheMB, "size of the in-memory thumbnail cache, in MiB"+derivedHelp)
	fs.Int("thumbnail-memory-mb", defaults.Assets.ThumbnailMemoryMB, "maximum memory for creating thumbnails, in MiB; decoding one image can use at most 3/8 of it"+derivedHelp)
	fs.Int("uploads-mb", defaults.Assets.UploadsMB, "maximum disk space for uploads in progress, in MiB; a single client can use at most half of it")
	fs.String("asset-store", defaults.Assets.Store, "storage backend for newly uploaded files: cluster or s3")
	fs.Duration("asset-keep", defaults.Assets.Keep, "minimum time for which the S3 object of a deleted file is kept for restores; it is also kept while a scheduled backup needs it; 0 deletes it immediately")
	fs.String("asset-s3-endpoint", "", "URL of the S3-compatible object store for uploaded files, without bucket or path")
	fs.String("asset-s3-region", "", "region of the object store at --asset-s3-endpoint (default: detected automatically)")
	fs.String("asset-s3-bucket", "", "S3 bucket for uploaded files; the credentials are read from TRELLIS_ASSET_S3_ACCESS_KEY and TRELLIS_ASSET_S3_SECRET_KEY")
	fs.Bool("asset-s3-path-style", false, "use path-style instead of virtual-hosted-style bucket URLs for --asset-s3-endpoint")

	fs.String("backup-to", "", "destination of scheduled backups, either a directory or s3://BUCKET/PREFIX; must be the same on all nodes (default: scheduled backups are disabled)")
	fs.Duration("backup-every", defaults.Backups.Every, "interval between scheduled backups")
	fs.Int("backup-keep", defaults.Backups.Keep, "number of scheduled backups to retain")
	fs.Duration("backup-log-every", defaults.Backups.LogEvery, "interval at which new writes are archived to --backup-to for point-in-time restore; at least 1s, or 0 to disable archiving")
	fs.Int("backup-log-hold-mb", defaults.Backups.LogHoldMB, "maximum size of the log that a node keeps while it cannot be archived, in MiB; above it, the archive gets a gap")
	fs.String("backup-s3-endpoint", defaults.Backups.Endpoint, "URL of the S3-compatible object store for scheduled backups; the credentials are read from TRELLIS_BACKUP_S3_ACCESS_KEY and TRELLIS_BACKUP_S3_SECRET_KEY")
	fs.String("backup-s3-region", "", "region of the object store at --backup-s3-endpoint (default: detected automatically)")
	fs.Bool("backup-s3-path-style", false, "use path-style instead of virtual-hosted-style bucket URLs for --backup-s3-endpoint")
}
