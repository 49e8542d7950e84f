# The manual as a searchable site. `mkdocs serve` shows it, and `mkdocs build` writes it to build/site.
# The navigation comes from the headings and links of docs/README.md; see scripts/manual_site.py.
# The internals are not listed there, so they are built and searchable, but not in the navigation.
site_name: trioetcd
site_description: etcd v3 in Python, a distributed key-value store
site_dir: build/site
strict: true
use_directory_urls: false

theme:
  name: readthedocs
  navigation_depth: 2
  highlightjs: false # the browser would download it; Pygments highlights during the build instead

extra_css:
  - docs/site.css
  - highlighting.css

plugins:
  - search

hooks:
  - scripts/manual_site.py

markdown_extensions:
  - codehilite:
      guess_lang: false
  - sane_lists
  - toc:
      permalink: true

# With `strict`, each of these warnings fails the build.
validation:
  absolute_links: warn
  anchors: warn
  unrecognized_links: warn
