// The open part of a tree as one list of rows, of which only those in sight are loaded.
import { get, path as address } from "../api.js";
import { join, nameOf, parentOf, wayTo } from "./paths.js";

const PAGE = 100;

/** Null for a znode that is deleted or may not be read. Any other error says nothing about the znode. */
function nullIfGone(error) {
  if (error.status === 404 || error.status === 403) return null;
  throw error;
}

class Branch {
  constructor(path, count) {
    this.path = path;
    this.count = count;
    this.pages = new Map();
    /** Outdated pages, which are shown until they are read again. */
    this.outdated = new Map();
    /** The open children: [index, branch], in order. */
    this.opened = [];
  }

  get size() {
    return this.opened.reduce((sum, [, branch]) => sum + branch.size, this.count);
  }

  keep({ total, from, rows }) {
    this.count = total;
    this.pages.set(Math.floor(from / PAGE), rows);
  }

  open(index, branch) {
    this.opened = [...this.opened.filter(([at]) => at !== index), [index, branch]].sort(([a], [b]) => a - b);
  }

  /** What stands in a row: the branch that has it as a child, and its index there. */
  find(row, depth = 1) {
    let before = 0;
    for (const [index, branch] of this.opened) {
      if (row <= index + before) break;
      const size = branch.size;
      if (row <= index + before + size) return branch.find(row - index - before - 1, depth + 1);
      before += size;
    }
    return { branch: this, index: row - before, depth };
  }

  /** The row of a child, counted from the first child of this branch. */
  rowOf(index) {
    return this.opened.reduce((sum, [at, branch]) => (at < index ? sum + branch.size : sum), index);
  }
}

/** The tree of one cluster. `changed()` is called when rows have come, and `failed()` when some stay outdated. */
export class Branches {
  constructor(cluster, changed, failed) {
    this.cluster = cluster;
    this.changed = changed;
    this.failed = failed;
    this.root = new Branch("/", 0);
    this.turn = Promise.resolve();
    /** The paths that wait to be read again. */
    this.due = new Set();
  }

  /** The number of rows. The first one is the root. */
  get size() {
    return this.root.size + 1;
  }

  /** Runs one change of the open branches after the other: each relies on indexes that the others move. */
  inTurn(change) {
    const result = this.turn.then(change);
    this.turn = result.catch(() => {});
    return result;
  }

  read(branch, parameters) {
    return get(address`${this.cluster}/tree/children`, { path: branch.path, count: PAGE, ...parameters });
  }

  async load(branch, parameters) {
    const { pages } = branch;
    const answer = await this.read(branch, parameters);
    // Unless the whole branch was read again meanwhile.
    if (pages === branch.pages) branch.keep(answer);
    return answer;
  }

  /** The znode in a row; null if it is still on its way. */
  at(row) {
    if (row === 0) return { path: "/", name: "/", depth: 0, isOpen: true, children: this.root.count };
    const { branch, index, depth } = this.root.find(row - 1);
    const number = Math.floor(index / PAGE);
    const page = branch.pages.get(number);
    if (page === undefined) {
      branch.pages.set(number, null);
      this.load(branch, { from: number * PAGE }).then(this.changed, () => branch.pages.delete(number));
    }
    const found = (page ?? branch.outdated.get(number))?.[index % PAGE];
    if (!found) return null;
    const isOpen = branch.opened.some(([at]) => at === index);
    return { ...found, path: join(branch.path, found.name), depth, isOpen, branch, index };
  }

  async toggle(row) {
    const znode = this.at(row);
    if (!znode?.branch) return;
    if (znode.isOpen) {
      znode.branch.opened = znode.branch.opened.filter(([at]) => at !== znode.index);
    } else {
      const branch = new Branch(znode.path, znode.children);
      await this.inTurn(async () => {
        const [{ index }] = await Promise.all([this.load(znode.branch, { at: znode.name }), this.load(branch, { from: 0 })]);
        if (!this.find(znode.path)) znode.branch.open(index, branch);
      });
    }
    this.changed();
  }

  /** The branch of a path if it is open. */
  find(path) {
    let branch = this.root;
    for (const each of wayTo(path).slice(1)) {
      branch = branch.opened.map(([, child]) => child).find((child) => child.path === each);
      if (!branch) return undefined;
    }
    return branch;
  }

  /** Opens everything above a path. Returns its row. */
  async reveal(path) {
    return path === "/" ? 0 : this.inTurn(() => this.openAbove(path));
  }

  async openAbove(path) {
    let row = 0;
    let branch = this.root;
    for (const each of wayTo(path).slice(1)) {
      const { index } = await this.load(branch, { at: nameOf(each) });
      row += 1 + branch.rowOf(index);
      if (each === path) break;
      let next = branch.opened.find(([at]) => at === index)?.[1];
      if (!next) {
        next = new Branch(each, 0);
        branch.open(index, next);
      }
      branch = next;
    }
    return row;
  }

  /** Reads again what has changed, and keeps open what is still there. */
  refresh(...paths) {
    // The size of a znode and the number of its children are in the list of its parent.
    for (const path of paths) this.due.add(path).add(path === "/" ? path : parentOf(path));
    return this.inTurn(async () => {
      const branches = [...this.due].map((path) => this.find(path)).filter(Boolean);
      this.due.clear();
      if (!branches.length) return;
      await Promise.all(branches.map((branch) => this.reread(branch).catch(this.failed)));
      this.changed();
    });
  }

  /** The branch stays as it is until everything has come, so that no row moves away and back again. */
  async reread(branch) {
    const first = (await this.read(branch, { from: 0 }).catch(nullIfGone)) ?? { total: 0, from: 0, rows: [] };
    const locate = async ([, child]) => {
      const at = nameOf(child.path);
      const index = first.rows.findIndex((row) => row.name === at);
      if (index >= 0) return [child, { ...first, index }];
      return [child, first.total > PAGE && (await this.read(branch, { at }).catch(nullIfGone))];
    };
    const places = new Map(await Promise.all(branch.opened.map(locate)));
    for (const [number, page] of branch.pages) if (page) branch.outdated.set(number, page);
    branch.pages = new Map();
    branch.keep(first);
    for (const [, child] of branch.opened.splice(0)) {
      const place = places.get(child);
      if (!place) continue;
      branch.keep(place);
      branch.open(place.index, child);
    }
  }

  /** The paths of all open znodes. */
  openPaths(branch = this.root) {
    return [branch.path, ...branch.opened.flatMap(([, child]) => this.openPaths(child))];
  }
}
