package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// BalancerFiles maps each load balancer to its file in deploy/balancer.
var BalancerFiles = map[string]string{"haproxy": "haproxy.cfg", "nginx": "nginx.conf", "caddy": "Caddyfile"}

// BalancerCommand returns a command line that runs a program with its file of deploy/balancer, at
// addr and in front of three nodes. With an authority, it follows the file's advice for TLS on the
// nodes. edits has further pairs of old and new text, which take precedence. The program logs requests to
// standard output.
func BalancerCommand(t *testing.T, program, addr string, nodes []string, ca *Authority,
	edits ...string) (string, []string) {
	t.Helper()
	dir := t.TempDir()
	text := ReadDeploy(t, "balancer/"+BalancerFiles[program])
	host, port, _ := strings.Cut(addr, ":")
	edits = append(edits,
		"a.example.com:3000", nodes[0], "b.example.com:3000", nodes[1], "c.example.com:3000", nodes[2],
		"LISTEN :443", "LISTEN "+addr, "/etc/haproxy/tls.crt", "off",
		"listen 80", "listen "+addr, ":80 {", ":"+port+" {\n\tbind "+host,
		"abns@modmirror", "abns@"+strings.ReplaceAll(addr, ":", "-"), "/var/log/nginx/access.log", "/dev/stdout")
	if ca != nil {
		caFile := filepath.Join(ca.Dir, "ca.pem")
		text = regexp.MustCompile(`#(proxy_ssl_|tls_)`).ReplaceAllString(text, "$1")
		edits = append(edits, "proxy_pass http://", "proxy_pass https://", "goproxy.example.com", "localhost",
			"/etc/"+program+"/ca.pem", caFile, "NODE_CA @system-ca", "NODE_CA "+caFile)
	} else {
		edits = append(edits, "NODE_TLS_NAME goproxy.example.com", "NODE_TLS_NAME off")
	}
	text = strings.NewReplacer(edits...).Replace(text)

	file := filepath.Join(dir, "config")
	args := []string{"-db", "-f", file}
	switch program {
	case "caddy":
		args = []string{"run", "--adapter", "caddyfile", "--config", file}
		text = "{\n\tadmin off\n\tlog {\n\t\tlevel error\n\t}\n}\n\n" + text
	case "nginx":
		args = []string{"-p", dir, "-c", file}
		for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
			text += kind + "_temp_path " + kind + ";\n"
		}
		text = "daemon off; master_process off; pid pid; error_log stderr; events {}\n" +
			"http {\naccess_log off;\n" + text + "}\n"
	}
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	path, err := exec.LookPath(program)
	if err != nil {
		path = "/usr/sbin/" + program // not in the PATH of most users
	}
	return path, args
}
