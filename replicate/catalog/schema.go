package catalog

// Names of the bbolt buckets in catalog.db. The comments show the layout of a row as key → value.
// Numbers in keys are big endian, so that keys sort numerically. A seq is the number of a change in
// the catalog. A stamp is a timestamp: the byte 0 and eight bytes of microseconds since 1970.
var (
	bucketManifests = []byte("m") // path@version → uvarint seq of its newest leaf, manifest
	// bucketInline stores small .info and go.mod files by digest. A value consists of an encoding
	// byte (0 for raw), the uvarint seq of the change that added the file, and the file's content.
	bucketInline = []byte("b")
	// bucketLeaves stores the leaves of the catalog's Merkle tree by seq. A value consists of the
	// 32-byte leaf hash, path@version and, from feature level 4 on, a timestamp.
	bucketLeaves    = []byte("s")
	bucketConflicts = []byte("c") // path@version \0 hash → committed manifest, refused manifest
	bucketHeads     = []byte("t") // database \0 size → 32 bytes root hash, stamp (from level 5 on), signed note
	bucketKeys      = []byte("k") // database → verifier key
	// bucketForks stores evidence of forks under the key "database \0 hash". The first byte of a
	// value records whether an operator has acknowledged the fork.
	bucketForks    = []byte("f")
	bucketListings = []byte("l") // path → listing
	bucketConfig   = []byte("cfg")

	// baseBuckets lists the buckets that exist at every feature level.
	baseBuckets = [][]byte{
		bucketManifests, bucketInline, bucketLeaves, bucketConflicts, bucketHeads,
		bucketKeys, bucketForks, bucketListings, bucketConfig,
	}

	// These buckets are created when the cluster reaches privateLevel.
	bucketLog    = []byte("o") // id → logRow; keyLogMeta → logMeta
	bucketTokens = []byte("a") // id → token

	// These buckets are created when the cluster reaches retentionLevel.
	bucketRemovals = []byte("r") // path@version → removal
	bucketDrops    = []byte("d") // path@version → dropRow
	// bucketRequests maps path@version to the time its zip was last requested, as 8 bytes of
	// microseconds since 1970.
	bucketRequests = []byte("u")
	bucketPolicies = []byte("p") // version → policy

	// These buckets are created when the cluster reaches signedLevel. The first is an index for
	// looking up versions in the cluster's own log. The second lists the checksum database names
	// under which that log is signed.
	bucketIndex = []byte("i") // hash of path@version, record ID → checksum
	bucketNames = []byte("n") // sequence number → "retired" flag byte, signed tree head, checksum

	// These buckets are created when the cluster reaches blockLevel.
	bucketBlocks    = []byte("x") // path@version → block
	bucketOwnership = []byte("w") // path@version → byte ownership, path@version

	// These buckets are created when the cluster reaches peopleLevel.
	bucketOwned = []byte("e") // id → personal token, session or rotated token
	// bucketOwners indexes tokens by owner. The key "owner \0 id" holds the token's kind as one
	// byte, and "owner \0" holds the time at which all of the owner's tokens were revoked.
	bucketOwners  = []byte("g")
	bucketWaivers = []byte("q") // id → request for a waiver

	// This bucket is created when the cluster reaches siteLevel.
	bucketSites = []byte("v") // keySigning → signing key; keyAdopted → adopted rules

	// These buckets are created when the cluster reaches auditLevel.
	bucketAudit      = []byte("h") // number → entry of the audit log, checksum
	bucketAuditIndex = []byte("j") // see auditlog.go
	bucketFacts      = []byte("y") // action \0 number → facts, checksum

	// These buckets are created when the cluster reaches licenceLevel.
	bucketLicences = []byte("lic") // path@version → licence, checksum
	bucketMarks    = []byte("adv") // key → time, checksum

	// This bucket is created when the cluster reaches uploadLevel.
	bucketUploads = []byte("z") // path@version → provenance, path@version

	// This bucket is created when the cluster reaches pinLevel.
	bucketPins = []byte("pin") // path@version → hashes of the zip and the go.mod, checksum

	// This bucket is created when the cluster reaches revokedLevel.
	bucketRevoked = []byte("rev") // hash of a secret → its expiry in seconds since 1970 (0: none), checksum

	// This bucket is created when the cluster reaches responseLevel.
	bucketResponses = []byte("res") // hash of a request → time, flag, body, error codes, checksum

	// This bucket is created when the cluster reaches correctionLevel.
	bucketCorrections = []byte("cor") // the catalog's clock → the cluster time in microseconds, checksum

	// This bucket is created when the cluster reaches moduleLevel. A key with a version says that a tag
	// has delivered that version.
	bucketModules = []byte("mod") // path → place, deleted tags, checksum; path@version → checksum
)

// Keys in bucketConfig. The comments describe the stored values.
var (
	keyFormat    = []byte("format")    // byte 1
	keyApplied   = []byte("applied")   // index and term of the last applied Raft entry
	keyMembers   = []byte("members")   // log index and content of the latest Raft configuration
	keyMerkle    = []byte("merkle")    // the right edge of the Merkle tree; see compactTree.encode
	keyManifests = []byte("manifests") // uvarint count
	keyConflicts = []byte("conflicts") // uvarint count
	keyCluster   = []byte("cluster")   // the cluster's id
	keyLevel     = []byte("level")     // feature level as a uvarint; defaults to 1
	// keyClock holds the catalog's clock as a uvarint, in microseconds since 1970. If it is absent,
	// no change has a timestamp yet.
	keyClock = []byte("time")
	// keyUpgraded holds the id of the cluster that rose to revokedLevel while it was running.
	keyUpgraded = []byte("upgraded")
	// More keys: see nodePrefix, auditPrefix, formerClusterPrefix and keyRebalance.
)

const catalogFormat = 1
