//! Marks tables as lists. Luau has one form for `[]` and `{}`.

use mlua::{Lua, Table};

/// A mark lasts as long as its table.
pub(super) struct ListMarks {
    /// An empty metatable. It takes no memory for each list, and `table.clone` passes it on.
    metatable: Table,
    /// The tables of `json.array`, as weak keys. They can be frozen, or have the script's own metatable.
    of_script: Table,
}

impl ListMarks {
    pub(super) fn new(lua: &Lua) -> mlua::Result<Self> {
        let metatable = lua.create_table()?;
        metatable.set_readonly(true);
        let of_script = lua.create_table()?;
        of_script.set_metatable(Some(lua.create_table_from([("__mode", "ks")])?))?;
        Ok(Self { metatable, of_script })
    }

    /// Marks a table that the node has just made.
    pub(super) fn mark_new(&self, table: &Table) -> mlua::Result<()> {
        table.set_metatable(Some(self.metatable.clone()))
    }

    /// Marks a table of the script.
    pub(super) fn mark(&self, table: &Table) -> mlua::Result<()> {
        if table.metatable().is_none() && !table.is_readonly() {
            self.mark_new(table)?;
        }
        self.of_script.raw_set(table, true)
    }

    pub(super) fn include(&self, table: &Table) -> mlua::Result<bool> {
        Ok(table.metatable().as_ref() == Some(&self.metatable) || self.of_script.raw_get::<bool>(table)?)
    }
}
