package store

import (
	"encoding/binary"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/rpc/proto"
	"sheepdog/sheep/store/catalog"
)

// C Sheepdog changes objects and leaves our extended attributes as they are. So the store
// counts how often C has used the directory. That count is the era. A label records the
// era in which the store wrote it, and is void in every other era.
//
// The file "era" is missing in era 0. Integers are little-endian.
//
//	offset  size  field
//	     0     4  era
//	     4     4  CRC-32C of the era
const eraFile = "era"

// closedAttr marks the config file that a clean stop has written. C Sheepdog replaces that
// file when it starts, and the mark goes with it.
const closedAttr = "user.sheep.closed"

// A lastUse says how the directory was left before Open.
type lastUse int

const (
	crashed lastUse = iota // or stopped with staged writes
	stoppedClean
	usedByC // or never used
)

// findLastUse tells the last use from the config file, which carries version.
func (r *Records) findLastUse(version uint16) (lastUse, error) {
	if version != proto.StoreVersion {
		return crashed, nil
	}
	if closed, err := r.hasMark(configFile, closedAttr); !closed {
		return usedByC, err
	}
	return stoppedClean, nil
}

func (v *volume) hasMark(name, attr string) (bool, error) {
	f, err := v.fs.Open(name, 0)
	if err != nil {
		return false, err
	}
	mark, err := f.Attr(attr)
	err = errors.Join(err, f.Close())
	return err == nil && mark != nil, err
}

// eraAttr marks the era file. Nobody else writes that file, so only a copy of the store
// without extended attributes lacks the mark.
const eraAttr = "user.sheep.era"

var errLabelsLost = errors.New("its strips have lost their extended attributes: " +
	"copy the store again with cp -a or rsync -X, or " + startAfresh)

// checkLabels refuses a store whose strips have lost their labels. Stale strips would pass
// for current ones, and a read would decode garbage.
func (d *Disks) checkLabels() error {
	if len(d.catalog.Select(func(_ sheep.ObjectID, e catalog.Entry) bool { return part(e.Part) != wholeCopy })) > 0 {
		return errLabelsLost
	}
	return nil
}

// openEra reads the era, and begins the next one if C has used the directory.
func (d *Disks) openEra(last lastUse) (era uint32, err error) {
	le := binary.LittleEndian
	switch b, err := readFile(d.fs, eraFile, 1<<10); {
	case isMissing(err):
	case err != nil:
		return 0, err
	case len(b) != 8 || le.Uint32(b[4:]) != sum(b[:4]):
		return 0, fmt.Errorf("%s is damaged: %s", eraFile, startAfresh)
	default:
		era = le.Uint32(b)
		marked, err := d.hasMark(eraFile, eraAttr)
		if err == nil && !marked {
			if err = d.checkLabels(); err == nil {
				err = d.replaceFile(eraFile, b, eraAttr)
			}
		}
		if err != nil {
			return 0, err
		}
	}
	if last != usedByC {
		return era, nil
	}
	era++
	return era, d.replaceFile(eraFile, appendSum(le.AppendUint32(nil, era)), eraAttr)
}
