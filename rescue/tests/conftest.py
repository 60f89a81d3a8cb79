import shutil
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from mesh import REPOSITORY
from support import Rescue


@pytest.fixture(scope="session")
def released(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The backups, keys and volumes of each released version that has backups, in a directory for each."""
    directory = tmp_path_factory.mktemp("released")
    for release in ["9ccb58a", "a10ec0a"]:
        with tarfile.open(REPOSITORY / f"testnet/tests/integration/operators/released/{release}.tar.xz", "r|xz") as tar:
            for member in tar:
                is_needed = member.name.endswith((".backup", ".holder-key", ".img", ".value", ".json", ".uuid"))
                if is_needed and (stream := tar.extractfile(member)):
                    path = directory / release / member.name
                    path.parent.mkdir(parents=True, exist_ok=True)
                    path.write_bytes(stream.read())
    yield directory
    shutil.rmtree(directory)


@pytest.fixture
def rescue(released: Path) -> Rescue:
    return Rescue(released / "a10ec0a/masked.backup")
