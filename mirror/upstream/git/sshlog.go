package git

import (
	"regexp"
	"strings"
)

// A login banner can say anything, and ssh prints it among its own messages. The log levels without
// the banner also lack the reasons for a lost connection. So ssh logs each step of the login, and
// only the text after the last step counts as evidence:
//
//	debug1: SSH2_MSG_SERVICE_ACCEPT received
//	Access denied to all but staff.                       the banner
//	debug1: Authentications that can continue: publickey
//	debug1: Server accepts key: …
//	debug1: Entering interactive session.
//	Connection to git.example.com closed by remote host.  the evidence
const (
	stepLogin      = "SSH2_MSG_SERVICE_ACCEPT received"
	stepMethods    = "Authentications that can continue"
	stepPublicKey  = "Server accepts key"
	stepPrivateKey = "Trying private key" // replaces stepPublicKey for a key in PEM format
	stepSession    = "Entering interactive session"
)

var (
	sshStep = regexp.MustCompile(`(?s)^.*debug1: (` +
		strings.Join([]string{stepLogin, stepMethods, stepPublicKey, stepPrivateKey, stepSession}, "|") +
		`)[^\n]*(.*)`)

	sshDebugLine = regexp.MustCompile(`(?m)(debug1: |^Transferred: sent |^Bytes per second: ).*\n`)

	// sshLostConnection matches only ssh's last message. Git ends its own lines without "\r".
	sshLostConnection = regexp.MustCompile(
		`(Connection (?:closed by|reset by|to) \S+ port \d+(?: timed out)?)\r\n[^\r]*$`)
)

// parseSSHLog takes the standard error of git over ssh. It returns the message for people, and the
// part of it on which decisions may depend.
func parseSSHLog(stderr string) (message, evidence string) {
	message = sshDebugLine.ReplaceAllString(stderr, "")
	last := sshStep.FindStringSubmatch(stderr)
	if last == nil {
		return message, message
	}

	step, rest := last[1], sshDebugLine.ReplaceAllString(last[2], "")
	cannotLoadKey := step != stepLogin && strings.Contains(last[2], "debug1: No more authentication methods")
	switch {
	case step == stepSession:
		return rest, rest
	case step == stepMethods, cannotLoadKey:
		return message, rest
	}

	// A banner can follow the other steps. After the key, sshd refuses an expired account by hanging up.
	lost := sshLostConnection.FindStringSubmatch(rest)
	if lost == nil || step != stepLogin && strings.HasPrefix(lost[1], "Connection closed") {
		return message, ""
	}
	return message, lost[1]
}
