package objfile

import (
	"encoding/binary"
	"errors"
	"fmt"

	"sheepdog/sheep"
	"sheepdog/sheep/store/catalog"
	"sheepdog/sheep/store/drives"
	"sheepdog/sheep/store/storedir"
	"sheepdog/sheep/store/vfs"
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

// eraAttr marks the era file. Nobody else writes that file, so only a copy of the store
// without extended attributes lacks the mark.
const eraAttr = "user.sheep.era"

var errLabelsLost = errors.New("its strips have lost their extended attributes: " +
	"copy the store again with cp -a or rsync -X, or " + storedir.StartAfresh)

// checkLabels refuses a store whose strips have lost their labels. Stale strips would pass
// for current ones, and a read would decode garbage.
func (fa *Factory) checkLabels() error {
	if len(fa.drives.Catalog.Select(func(_ sheep.ObjectID, e catalog.Entry) bool { return drives.Part(e.Part) != drives.WholeCopy })) > 0 {
		return errLabelsLost
	}
	return nil
}

// openEra reads the era, and begins the next one if C has used the directory.
func (fa *Factory) openEra(dir *storedir.Dir, last storedir.LastUse) (era uint32, err error) {
	le := binary.LittleEndian
	switch b, err := vfs.ReadFile(dir.FS, eraFile, 1<<10); {
	case vfs.IsMissing(err):
	case err != nil:
		return 0, err
	case len(b) != 8 || le.Uint32(b[4:]) != storedir.Sum(b[:4]):
		return 0, fmt.Errorf("%s is damaged: %s", eraFile, storedir.StartAfresh)
	default:
		era = le.Uint32(b)
		marked, err := dir.HasMark(eraFile, eraAttr)
		if err == nil && !marked {
			if err = fa.checkLabels(); err == nil {
				err = dir.ReplaceFile(eraFile, b, eraAttr)
			}
		}
		if err != nil {
			return 0, err
		}
	}
	if last != storedir.UsedByC {
		return era, nil
	}
	era++
	return era, dir.ReplaceFile(eraFile, storedir.AppendSum(le.AppendUint32(nil, era)), eraAttr)
}
