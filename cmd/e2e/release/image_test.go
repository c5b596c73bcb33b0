//go:build containers

package release

import (
	"io"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/upstream/git/gittest"
)

func TestDefaultImage(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.buildImage("$BASE_IMAGE")
	node := s.wantPrivateModules("modmirror:$ID")

	// The node is the first process, so it inherits the helpers of a git that is killed.
	var once sync.Once
	killed := make(chan error, 1)
	s.git.Mux.HandleFunc("/team/lost/info/refs", func(w http.ResponseWriter, r *http.Request) {
		if gittest.IsOwnRequest(r) { // git runs after this response
			http.NotFound(w, r)
			return
		}
		once.Do(func() {
			_, err := s.try(`docker exec $ID sh -c 'for p in $(grep -ls ^git /proc/*/comm | cut -d/ -f3); do
				kill -9 -$p && echo killed; done; true'`, "killed")
			killed <- err
		})
		http.NotFound(w, r)
	})
	s.git.Mux.HandleFunc("/team/lost", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `<meta name="go-import" content="git.example.com/team/lost git https://git.example.com/team/lost">`)
	})

	s.Get(node, "/git.example.com/team/lost/@v/list")
	once.Do(func() { t.Fatal("git has not asked the host") })
	s.check(<-killed)
	s.waitFor("docker exec $ID sh -c '! grep -s ^git /proc/*/comm'")
}

func TestMinimalImage(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.buildImage("scratch")

	s.WantStatus(s.start("--read-only modmirror:$ID"), publicZip, http.StatusOK)
	s.sh("docker exec $ID /modmirror status --ready; ! docker exec $ID sh -c true")
}

// withCompose makes "docker compose" use the network of a site, with either version of Compose.
const withCompose = `export TAG=$ID
docker() {
	if [ "$1" != compose ]; then command docker "$@"; return; fi
	file=$3 verb=$4; shift 4
	if [ "$verb" = exec ]; then verb='exec -T'; fi
	if command docker compose version >/dev/null 2>&1; then tool='docker compose'; else tool=docker-compose; fi
	command $tool -p $ID -f $file -f site.yml $verb "$@"
}
`

// The commands in the comments of the compose file lead to a private module.
func TestCompose(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.buildImage("$BASE_IMAGE")
	s.sh(`mkdir deploy; cp -R "$REPO/deploy/docker-compose.yml" "$REPO/deploy/package" deploy/
sed -i /ports:/d deploy/docker-compose.yml
cat > site.yml <<END
services:
  node1: &site
    dns: 127.0.0.1
    extra_hosts: ["git.example.com:$GATEWAY"]
    environment: {MODMIRROR_SUMDB: "$MODMIRROR_SUMDB", SSL_CERT_FILE: /ca.pem}
    volumes: ["$PWD/ca.pem:/ca.pem:ro"]
  node2: *site
  node3: *site
networks:
  default: {name: $ID, external: true}
END`)
	s.later(withCompose + "docker compose -f deploy/docker-compose.yml down -v -t 0")
	t.Cleanup(func() { t.Log(s.sh(withCompose + "docker compose -f deploy/docker-compose.yml logs --tail 10")) })

	var token string
	steps := regexp.MustCompile(`(?m)^#\t(.*<<END(?s:.*?)END|.*)$`)
	for _, step := range steps.FindAllString(harness.ReadDeploy(t, "docker-compose.yml"), -1) {
		script := withCompose + strings.ReplaceAll(step, "#\t", "")
		switch {
		case strings.Contains(step, "docker build"), strings.Contains(step, "go env"):
		case strings.Contains(step, "cluster status"):
			s.waitFor(script, `^\W*node1 `, `^\W*node2 `, `^\W*node3 `)
		case strings.Contains(step, "private check"):
			s.waitFor(script, "clients can get the module")
			s.waitFor(withCompose + "docker compose -f deploy/docker-compose.yml exec node1 /modmirror cluster status")
		case strings.Contains(step, "token add"):
			token = s.sh(script)
		default:
			s.sh(script)
		}
	}

	const get = "docker run --rm $ATTACH -v $PWD/ca.pem:/ca.pem $BASE_IMAGE curl -sS --cacert /ca.pem -o /dev/null " +
		"-w '%{http_code}' https://node2:3000/git.example.com/team/lib/@v/v1.0.0.zip"
	s.waitFor(get+" -u ci:"+token, "^200$")
	s.sh(get, "^401$")

	// The health check has to find the node with TLS too.
	s.sh(withCompose + "docker compose -f deploy/docker-compose.yml exec node3 /modmirror status --ready")
}
