package artifact

import "time"

// SourceLag and MirrorLag limit how long a list, a missing module or the commit of a branch is
// cached, first by the git source and then by the mirror. Together they ensure that clients see a
// push within 5 seconds.
const (
	SourceLag = 4 * time.Second
	MirrorLag = time.Second
)
