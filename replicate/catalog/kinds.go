package catalog

import (
	"slices"

	"modmirror/mirror/base/codec"
)

// The kinds of commands, each with its number in the log, its feature level, its decoder and its
// options. The meaning of a number never changes. To add a kind, implement [Command] and append a row.
var (
	kindPublish      = defineKind(1, firstLevel, decodePublishCommand, needsClock)
	kindListing      = defineKind(2, firstLevel, decodeListingCommand)
	kindTrust        = defineKind(3, firstLevel, decodeTrustCommand)
	kindHead         = defineKind(4, firstLevel, decodeHeadCommand)
	kindFork         = defineKind(5, firstLevel, decodeForkCommand)
	kindAckFork      = defineKind(6, firstLevel, decodeAckForkCommand)
	kindCluster      = defineKind(7, firstLevel, decodeClusterCommand)
	kindRegister     = defineKind(8, firstLevel, decodeRegisterCommand)
	kindForget       = defineKind(9, firstLevel, decodeForgetCommand)
	kindDemotion     = defineKind(10, firstLevel, decodeDemotionCommand)
	kindAudit        = defineKind(11, clockLevel, decodeAuditCommand, appliesAtAnyLevel)
	kindLevel        = defineKind(12, firstLevel, decodeLevelCommand, needsClock)
	kindClock        = defineKind(13, clockLevel, decodeClockCommand)
	kindRebalance    = defineKind(14, clockLevel, decodeRebalanceCommand)
	kindLogged       = defineKind(15, privateLevel, decodeLoggedCommand, needsClock, appliesAtAnyLevel)
	kindToken        = defineKind(16, privateLevel, decodeTokenCommand)
	kindRevoke       = defineKind(17, privateLevel, decodeRevoke)
	kindUsed         = defineKind(18, privateLevel, decodeUsed, appliesAtAnyLevel)
	kindRemoval      = defineKind(19, retentionLevel, decodeRemovalCommand, needsClock)
	kindDrop         = defineKind(20, retentionLevel, decodeDropCommand, needsClock)
	kindReclaim      = defineKind(21, retentionLevel, decodeReclaimCommand)
	kindRepublish    = defineKind(22, retentionLevel, decodeRepublishCommand, needsClock)
	kindRequested    = defineKind(23, retentionLevel, decodeRequested, needsClock)
	kindPolicy       = defineKind(24, retentionLevel, decodePolicy, needsClock)
	kindAppendRecord = defineKind(25, signedLevel, decodeAppendRecord)
	kindCatchUp      = defineKind(26, signedLevel, decodeCatchUpCommand)
	kindOwnHead      = defineKind(27, signedLevel, decodeOwnHeadCommand, needsClock)
	kindRetire       = defineKind(28, signedLevel, decodeRetireCommand, needsClock)
	kindBlock        = defineKind(29, blockLevel, decodeBlockCommand)
	kindOwnership    = defineKind(30, blockLevel, decodeOwnership)
	kindIssue        = defineKind(31, peopleLevel, decodeIssue)
	kindRevokeOwned  = defineKind(32, peopleLevel, decodeRevokeOwned)
	kindRotate       = defineKind(33, peopleLevel, decodeRotate)
	kindSweep        = defineKind(34, peopleLevel, decodeSweepCommand)
	kindAsk          = defineKind(35, peopleLevel, decodeAskCommand)
	kindDecide       = defineKind(36, peopleLevel, decodeDecideCommand, needsClock)
	kindBucket       = defineKind(37, bucketLevel, decodeBucket)
	kindOwnBucket    = defineKind(38, bucketLevel, decodeOwnBucket)
	kindEdgeToken    = defineKind(39, siteLevel, decodeTokenCommand)
	kindSigningKey   = defineKind(40, siteLevel, decodeSigningKey)
	kindAdoptRules   = defineKind(41, siteLevel, decodeAdoptRules)
	kindSignIn       = defineKind(42, claimsLevel, decodeSignIn)
	kindFacts        = defineKind(43, auditLevel, decodeFactsCommand)
	kindExpireAudits = defineKind(44, auditLevel, decodeExpireAudits)
	kindLicence      = defineKind(45, licenceLevel, decodeLicence)
	kindMark         = defineKind(46, licenceLevel, decodeMark)

	kindUpload          = defineKind(47, uploadLevel, decodeUploadCommand, needsClock)
	kindPublisherToken  = defineKind(48, uploadLevel, decodeTokenCommand)
	kindPublisherSignIn = defineKind(49, uploadLevel, decodeSignIn)
	kindLostZip         = defineKind(50, lostZipLevel, decodeLostZipCommand, needsClock)

	kindDetectedLicence = defineKind(51, detectorLevel, decodeDetectedLicence)
	kindResponses       = defineKind(52, responseLevel, decodeResponses)
	kindCorrection      = defineKind(53, correctionLevel, decodeCorrection)
	kindPublishWithHead = defineKind(54, withHeadLevel, decodePublishWithHead, needsClock)
	kindMigrate         = defineKind(55, sourceLineLevel, decodeMigrateCommand)
	kindAdoptWithForms  = defineKind(56, sourceLineLevel, decodeAdoptWithForms)
	kindModuleFacts     = defineKind(57, moduleLevel, decodeModuleFacts)
	kindEdit            = defineKind(58, editLevel, decodeEdit)
)

// defineKind sets these variables while the package is initialized.
var (
	kinds      = map[byte]kindSpec{}
	newestKind byte
)

// kindSpec is one row of the table of kinds.
type kindSpec struct {
	level   int
	decode  func(*codec.Decoder) Command
	options []kindOption
}

type kindOption int

const (
	// needsClock makes the leader put a [ClockCommand] before the command.
	needsClock kindOption = iota
	// appliesAtAnyLevel skips the level check in Apply, to get the same result as older releases.
	appliesAtAnyLevel
)

func (s kindSpec) has(option kindOption) bool { return slices.Contains(s.options, option) }

// defineKind adds a row to the table of kinds, and returns its number.
func defineKind[C Command](number byte, level int, decode func(*codec.Decoder) C, options ...kindOption) byte {
	decodeCommand := func(d *codec.Decoder) Command { return decode(d) }
	kinds[number] = kindSpec{level: level, decode: decodeCommand, options: options}
	newestKind = max(newestKind, number)
	return number
}
