"""The PEP 517 build backend named in `pyproject.toml`. The wheel is a zip file of the sources."""

import re
import tarfile
from base64 import urlsafe_b64encode
from hashlib import sha256
from io import BytesIO
from pathlib import Path
from typing import Any
from zipfile import ZIP_DEFLATED, ZipFile

folder = Path(__file__).parent
settings = (folder / "pyproject.toml").read_text()
project = dict(re.findall(r'^([\w-]+) = "(.*)"$', settings, re.MULTILINE))
extras = re.findall(r'^([\w-]+) = \["(.+[<>].+)"\]$', settings, re.MULTILINE)
name = f"{project['name'].replace('-', '_')}-{project['version']}"
needs = "".join(f'Provides-Extra: {extra}\nRequires-Dist: {other}; extra == "{extra}"\n' for extra, other in extras)
# In a checkout, all packages share the licence at the root.
licence = next(path for path in [folder / "LICENSE", folder.parents[1] / "LICENSE"] if path.exists())
sources = sorted([*(folder / "skein_client").glob("*.py"), folder / "skein_client" / "py.typed"])
metadata = f"""Metadata-Version: 2.1
Name: {project["name"]}
Version: {project["version"]}
Summary: {project["description"]}
License: {project["license"]}
Requires-Python: {project["requires-python"]}
Description-Content-Type: text/markdown
{needs}
{(folder / project["readme"]).read_text()}"""


def build_wheel(wheel_directory: str, config_settings: Any = None, metadata_directory: Any = None) -> str:
    files = {f"skein_client/{source.name}": source.read_bytes() for source in sources}
    files[f"{name}.dist-info/METADATA"] = metadata.encode()
    files[f"{name}.dist-info/licenses/LICENSE"] = licence.read_bytes()
    about = "Wheel-Version: 1.0\nGenerator: packing\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
    files[f"{name}.dist-info/WHEEL"] = about.encode()
    record = f"{name}.dist-info/RECORD"
    lines = [f"{file},sha256={_digest(content)},{len(content)}\n" for file, content in files.items()]
    files[record] = "".join([*lines, f"{record},,\n"]).encode()
    wheel = f"{name}-py3-none-any.whl"
    with ZipFile(Path(wheel_directory) / wheel, "w", ZIP_DEFLATED) as archive:
        for file, content in files.items():
            archive.writestr(file, content)
    return wheel


def build_sdist(sdist_directory: str, config_settings: Any = None) -> str:
    archive_name = f"{name}.tar.gz"
    with tarfile.open(Path(sdist_directory) / archive_name, "w:gz", format=tarfile.PAX_FORMAT) as archive:
        about = tarfile.TarInfo(f"{name}/PKG-INFO")
        about.size = len(metadata.encode())
        archive.addfile(about, BytesIO(metadata.encode()))
        for file in [folder / "pyproject.toml", folder / "packing.py", folder / "README.md", *sources]:
            archive.add(file, f"{name}/{file.relative_to(folder)}")
        archive.add(licence, f"{name}/LICENSE")
    return archive_name


def _digest(content: bytes) -> str:
    return urlsafe_b64encode(sha256(content).digest()).rstrip(b"=").decode()
