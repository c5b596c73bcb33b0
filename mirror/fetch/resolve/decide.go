package resolve

import "modmirror/mirror/fetch/health"

// fault classifies the result of a request to a source. 0 is success. Several bits form a set.
type fault uint8

const (
	final        fault = 1 << iota // a definite 404, or content that has failed a check
	refused                        // a 401 or 403 for a public module
	doubtful404                    // another mirror repeats a 404, or a firewall blocks "direct"
	searchFailed                   // a proxy reports its own failure as a 404
	busy                           // this node has not sent the request
	slow                           // the source is up, but has not responded in time
	rejecting                      // the source may work for others; see [artifact.ErrMayHaveMoved]
	down

	noResponse = slow | rejecting | down
	anyFault   = ^fault(0)
)

// rule says in which faults a client gets a last response, and how long it first waits.
type rule struct {
	replaces fault
	wait     health.Patience
}

// The rules, by the kind of last response. A short outage must not change a build, so a response
// that can change waits for the retry window. A module proxy caches its lists anyway.
var (
	forNothing   = rule{0, health.ToTheEnd}
	forHeld      = rule{anyFault, health.Briefly}                      // the info of a held version
	forPartial   = rule{anyFault &^ (final | refused), health.Briefly} // only its go.mod or zip is stored
	forProxyList = rule{anyFault, health.WhileUp}
	forGitList   = rule{anyFault, health.WholeWindow}
	forQuery     = rule{noResponse | searchFailed, health.WholeWindow} // a commit, or HEAD for @latest
	forBranch    = rule{down | searchFailed, health.UntilDown}         // if it is recent, and has not moved (branch.go)
	forHead      = rule{noResponse, health.ToTheEnd}                   // the highest tag in place of the newest commit
	for404       = rule{noResponse, health.WholeWindow}
	forDirectory = rule{noResponse | busy | refused, health.WhileUp} // a 404 above or inside a stored module
)

// situation holds all facts that [decide] needs.
type situation struct {
	rule
	fault      fault
	running    bool            // the client has stopped waiting, but the request goes on
	waited     health.Patience // the patience with which the client has waited for that result
	windowOver bool            // no retry is left
}

type verdict int

const (
	serveNew   verdict = iota // serve the source's response
	serveLast                 // serve its last response
	waitLonger                // wait for the running request with the rule's patience
	tryAgain                  // pause, and send another request
	fail                      // return the error, which the handler retries if it is transient
)

// decide says what a list or query gets. testdata/outages.txt shows the results.
func decide(s situation) verdict {
	switch {
	case s.fault == 0:
		return serveNew
	case s.running && s.waited < s.wait:
		return waitLonger
	case s.fault&s.replaces == 0:
		return fail
	case s.wait >= health.WholeWindow && !s.windowOver:
		return tryAgain
	}
	return serveLast
}
