# A mirror for production: three nodes behind a load balancer, with HTTPS, private modules, SSO,
# a continuous backup and a private checksum database. Delete the parts that you do not need.
# "modmirror init" writes such a file from your answers. docs/reference.md#settings has every key.
#
# Save it as /etc/modmirror/modmirror.yaml on each node, and replace the example names. Only root and
# the user modmirror should be able to read the secret files. Then run:
#
#   modmirror doctor
#   systemctl enable modmirror
#   systemctl restart modmirror

### The cluster; see docs/cluster.md

# The name of this node in the status. It is the only line that differs between the nodes.
node-id: a

# The cluster forms when three empty nodes find each other. Open port 3001 only between the nodes.
bootstrap-expect: 3
join: [a.example.com:3001, b.example.com:3001, c.example.com:3001]

# The secret that all nodes share, from "modmirror cluster token --new", with the mode 0600.
cluster-token-file: /etc/modmirror/cluster-token

### Clients; see docs/clients-and-balancers.md

# The go command sends tokens only over HTTPS. A renewed certificate needs no restart.
listen: ":3000"
listen-cert: /etc/modmirror/tls.crt
listen-key: /etc/modmirror/tls.key

# List only the load balancers, never clients. They must send X-Forwarded-For and X-Forwarded-Proto.
trusted-proxies: [192.0.2.10, 192.0.2.11]

# A node that stops gives the balancers time to notice, and then waits for running downloads.
drain-delay: 10s
drain-timeout: 5m

### Sources; see docs/private-modules.md

# Public modules need no setting: they come from the public Go module proxy, and are verified with
# sum.golang.org. The names of private modules never go there, and clients need a token to read them.
private:
  - match: git.example.com
    token-file: /etc/modmirror/git-token

# The git host announces new tags at /webhook. The secret has at least 16 bytes.
webhook-secret-file: /etc/modmirror/webhook-secret

# To serve the vulnerability database to govulncheck:
#vulndb: https://vuln.go.dev/vulndb.zip

### Access; see docs/access.md

# Register https://goproxy.example.com/signin/callback as the redirect URL at the provider.
# Tokens for CI and the policy are not settings: see "modmirror token" and "modmirror policy".
oidc:
  - issuer: https://sso.example.com
    client-id: modmirror
    client-secret-file: /etc/modmirror/signin-secret
    # Also request the scopes for the claims that the rules use.
    scopes: auto
    rules:
      - claims: {groups: developers}
        read: git.example.com
      - claims: {groups: mirror-admins}
        admin: true

# To require a token for public modules and the pages, too:
#require-login: true

### Storage and backup; see docs/storage.md

# A local disk. The systemd unit always uses this directory, so mount the disk here.
data-dir: /var/lib/modmirror

# The continuous backup. For Amazon S3, replace bucket-endpoint with bucket-region.
bucket: s3://example-backups/modmirror
bucket-endpoint: https://s3.example.com
bucket-access-key-file: /etc/modmirror/bucket-access-key
bucket-secret-key-file: /etc/modmirror/bucket-secret-key

# A restore can go back this far.
bucket-keep: 30d

# To keep only recently used zips on each node, and read the others from the bucket:
#cache-size: 200GB

### Private checksum database; read docs/checksum-database.md#before-you-decide first

# Create the key with "modmirror sumdb key" on the day of the first start, and copy it to each node.
# The user modmirror must own the file and its directory. Backups omit the key, so keep a copy.
# Take that copy after the first start, which adds the id of the cluster to the file.
own-sumdb-key-file: [/etc/modmirror/sumdb/sumdb.key]

# With the records in the bucket, clients keep their GOSUMDB after a restore.
own-sumdb-bucket: true

### Logs; see docs/monitoring.md

log-format: json

# To log each request on standard output:
#access-log: "-"

# To send traces of slow and failed requests to an OpenTelemetry collector:
#otlp-endpoint: https://collector.example.com:4318
