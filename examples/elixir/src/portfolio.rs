//! Users log in with a cookie, and keep their positions in PostgreSQL. It shows HTTP routes, the connect hook and a pool.

use std::{sync::Arc, time::Duration};

use deadpool_postgres::{Config, Pool, Runtime, tokio_postgres::NoTls};
use serde::Deserialize;
use serde_json::Value;
use tickwire::{
    App, AsyncChannel, Caller, Client, Credentials, Error, Joined, Live, Login, Node, Payload, Reply,
    axum::{
        Json, Router,
        extract::State,
        http::header::SET_COOKIE,
        response::IntoResponse,
        routing::{get, post},
    },
    json,
};

const COOKIE_RULES: &str = "Path=/; HttpOnly; Secure; SameSite=Lax";

/// The table `[app]`.
#[derive(Deserialize)]
struct Settings {
    database_url: String,
}

/// The value of one node.
pub struct Bank {
    pool: Pool,
}

async fn open(_node: Node, settings: Live<Settings>) -> Result<Bank, Error> {
    let config = Config { url: Some(settings.get().database_url.clone()), ..Config::new() };
    let pool = config.create_pool(Some(Runtime::Tokio1), NoTls)?;
    pool.get().await?.batch_execute(include_str!("portfolio.sql")).await?;
    Ok(Bank { pool })
}

impl Bank {
    async fn positions(&self, user: Option<&str>) -> Result<Value, Error> {
        let sql = "SELECT symbol, shares FROM positions WHERE name = $1 ORDER BY symbol";
        let rows = self.pool.get().await?.query(sql, &[&user]).await?;
        Ok(rows.iter().map(|row| (row.get::<_, String>("symbol"), row.get::<_, i64>("shares"))).collect())
    }
}

#[derive(Deserialize)]
struct LoginForm {
    name: String,
    password: String,
}

async fn log_in(State(bank): State<Arc<Bank>>, Json(form): Json<LoginForm>) -> Result<impl IntoResponse, Error> {
    let sql =
        "INSERT INTO sessions (name) SELECT name FROM users WHERE name = $1 AND hash = crypt($2, hash) RETURNING id";
    let row = bank.pool.get().await?.query_opt(sql, &[&form.name, &form.password]).await?;
    let session: String = row.ok_or_else(|| Error::refused("wrong name or password"))?.get("id");
    Ok([(SET_COOKIE, format!("session={session}; {COOKIE_RULES}"))])
}

async fn log_out(State(bank): State<Arc<Bank>>, node: Node, caller: Caller) -> Result<impl IntoResponse, Error> {
    let user = caller.user().ok_or_else(|| Error::refused("only for users"))?;
    bank.pool.get().await?.execute("DELETE FROM sessions WHERE name = $1", &[&user]).await?;
    node.disconnect(user).await?;
    Ok([(SET_COOKIE, format!("session=; Max-Age=0; {COOKIE_RULES}"))])
}

async fn positions(State(bank): State<Arc<Bank>>, caller: Caller) -> Result<Json<Value>, Error> {
    Ok(Json(bank.positions(caller.user()).await?))
}

async fn connect(bank: Arc<Bank>, credentials: Credentials) -> Result<Option<Login>, Error> {
    // The node checks a token, which comes before the cookie.
    let (None, Some(session)) = (credentials.token(), credentials.cookie("session")) else { return Ok(None) };
    let sql = "SELECT name, role, seconds_left FROM valid_sessions WHERE id = $1";
    let row = bank.pool.get().await?.query_opt(sql, &[&session]).await?;
    let row = row.ok_or_else(|| Error::refused("the session has ended"))?;
    let name: &str = row.get("name");
    let login = Login::new(name)
        .allow(["ticker:*", &format!("portfolio:{name}")])
        .claims(json!({"role": row.get::<_, &str>("role")}))
        .expires_in(Duration::from_secs_f64(row.get("seconds_left")));
    Ok(Some(login))
}

#[derive(Deserialize)]
struct Order {
    symbol: String,
    shares: u32,
}

struct Portfolio {
    bank: Arc<Bank>,
    is_trader: bool,
}

async fn join(bank: Arc<Bank>, client: Client, _params: Payload) -> Result<Joined, Error> {
    // A token of the node can allow all topics.
    if client.topic().strip_prefix("portfolio:") != client.user() {
        return Err(Error::refused("not your portfolio"));
    }
    let is_trader = client.claims()["role"] == "trader";
    let positions = bank.positions(client.user()).await?;
    Ok(Joined::new_async(Portfolio { bank, is_trader }).reply(positions))
}

impl AsyncChannel for Portfolio {
    async fn handle_in(&mut self, _event: &str, payload: &Payload, client: &Client) -> Result<Reply, Error> {
        if !self.is_trader {
            return Err(Error::refused("only for traders"));
        }
        let Order { symbol, shares } = payload.parse()?;
        let sql = "INSERT INTO positions VALUES ($1, $2, $3)
                   ON CONFLICT (name, symbol) DO UPDATE SET shares = positions.shares + $3 RETURNING shares";
        let row = self.bank.pool.get().await?.query_one(sql, &[&client.user(), &symbol, &i64::from(shares)]).await?;
        let position = json!({"symbol": symbol, "shares": row.get::<_, i64>("shares")});
        client.broadcast_from("position", position.clone())?;
        Ok(Reply::ok(position))
    }
}

/// The program.
pub fn app() -> App<Bank> {
    App::with_settings(open)
        .open_routes(Router::new().route("/login", post(log_in)))
        .routes(Router::new().route("/logout", post(log_out)).route("/api/positions", get(positions)))
        .connect(connect)
        .channel("portfolio:*", join)
}
