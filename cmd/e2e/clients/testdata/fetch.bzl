"""Makes the requests of rules_go 0.62 and gazelle 0.53, whose own rules need a registry."""

def _fetch(ctx):
    for host in ["go.dev", "golang.google.cn"]:
        ctx.download("https://%s/dl/?mode=json&include=all" % host, "releases.json")

    releases = {r["version"]: r["files"] for r in json.decode(ctx.read("releases.json"))}
    archive = releases[ctx.attr.go][0]
    if not archive["sha256"]:
        fail("the list has no hash for", archive)
    ctx.download_and_extract("https://dl.google.com/go/" + archive["filename"], sha256 = archive["sha256"])

    # gazelle passes on only certain variables, and XDG_CONFIG_HOME and NETRC are not among them.
    passed = ["PATH", "HOME", "GOAUTH", "GOPROXY", "GOPRIVATE", "HTTPS_PROXY", "NO_PROXY", "SSL_CERT_FILE"]
    env = ["%s=%s" % (name, ctx.getenv(name, "")) for name in passed]
    env += ["GOSUMDB=off", "GOROOT=%s" % ctx.path("go"), "GO_TELEMETRY_CHILD=2"]

    result = ctx.execute(["env", "-i"] + env + ["fetch_repo", "-dest=%s" % ctx.path(".")] + ctx.attr.module)
    if result.return_code:
        fail(result.stderr)
    ctx.file("BUILD")

fetch = repository_rule(_fetch, attrs = {"go": attr.string(), "module": attr.string_list()})
